"""Parsers of single cells: numbers, dates, durations and labels."""
