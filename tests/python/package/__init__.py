"""Tests of the Python package, goosefs-io."""
