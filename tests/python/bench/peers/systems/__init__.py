"""The systems under comparison, one per module."""
