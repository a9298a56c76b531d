"""The commands that inspect and manage local datasets and their privacy budgets."""
