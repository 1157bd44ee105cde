"""Tests against real S3 servers. They inspect the bucket with boto3, never through GooseFS."""
