"""The former location of `protocol.release_rule.statements`."""

from ..release_rule.statements import get_owner

__all__ = ["get_owner"]
