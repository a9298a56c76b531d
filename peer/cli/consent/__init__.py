"""The commands with which an owner controls and audits what this device discloses."""
