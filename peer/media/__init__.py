"""Pictures, sounds and text as vectors from a frozen pretrained encoder.

The modules that list and group examples import no optional library, so the daemon can use them.
`peer/feeds/media_table.py` keeps the vectors of a
folder in a table, from which tasks learn as from any other.
"""
