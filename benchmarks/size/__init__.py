"""Benchmarks of the time, memory and disk writes that large tables and models cost a device."""
