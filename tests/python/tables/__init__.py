"""Tests of table formats whose tables are also changed directly in the bucket."""
