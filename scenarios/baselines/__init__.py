"""The pooled, local and server-based results with which a scenario's peers are compared."""
