"""The former location of `peer.core.release_rule`."""
