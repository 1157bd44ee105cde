"""pyarrow's S3 client with reads from the cache. `handler` is the entry point."""
