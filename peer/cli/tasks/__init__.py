"""The commands that create, accept, revise and leave learning tasks."""
