"""The commands that create studies and ask their questions."""
