"""The reader of delimited text: its dialect, header, records and damaged lines."""
