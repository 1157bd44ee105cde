"""The directory that `accelerate` puts on PYTHONPATH."""
