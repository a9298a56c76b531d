"""Readers of workbooks, archives, databases and other sources that are not delimited text."""
