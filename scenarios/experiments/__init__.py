"""Experiments other than built-in tasks on tables: forecasts, vertical tasks and user code."""
