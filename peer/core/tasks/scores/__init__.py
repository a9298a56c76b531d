"""The scores of a task's model on this device's rows, and their history."""
