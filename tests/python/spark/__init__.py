"""Tests of the Hadoop client with real connectors and engines: Hadoop-COS, S3A, Spark, FsShell and DistCp."""
