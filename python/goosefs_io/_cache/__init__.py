"""Reads the objects of buckets from the cache, for the adapters of s3fs and pyarrow. It imports neither library."""
