"""The commands that create an identity and manage the members of a network."""
