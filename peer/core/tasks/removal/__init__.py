"""The removal of deleted rows, and of devices that have withdrawn, from a task's model."""
