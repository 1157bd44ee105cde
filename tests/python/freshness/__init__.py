"""Active sync, consistency checks and TTLs."""
