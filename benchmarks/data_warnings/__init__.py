"""The false alarms and the detections of the warnings about data."""
