"""Text output that the commands and the Python API both print."""
