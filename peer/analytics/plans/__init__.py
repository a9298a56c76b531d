"""Analysis plans: reading one, checking and running it, and writing its report."""
