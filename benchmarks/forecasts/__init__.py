"""Benchmarks of forecast tasks."""
