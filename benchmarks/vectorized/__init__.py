"""The vectorized simulator for very large networks."""
