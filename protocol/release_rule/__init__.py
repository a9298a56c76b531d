"""The release rule, which decides whether a secure aggregate may be computed after the earlier ones (SPEC 10)."""
