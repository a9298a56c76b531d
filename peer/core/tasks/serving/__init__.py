"""The model that a device serves: its revision, its kept versions and the record of it."""
