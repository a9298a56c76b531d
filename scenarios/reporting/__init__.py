"""The results of a run: their files, tables, expectations and report."""
