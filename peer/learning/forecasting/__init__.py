"""Forecasts of a device's readings from one ridge regression that all devices share (SPEC 22)."""
