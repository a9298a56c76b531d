"""The former location of `peer.core.release_rule.scope_state`."""

from ..release_rule.scope_state import Permit, ScopeState

__all__ = ["Permit", "ScopeState"]
