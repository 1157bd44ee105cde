"""Data that earlier releases wrote: `write.py` makes the fixtures, and the tests open them with the current binary."""
