"""Everyday work on `goosefs mount` of a bucket, beside s3fs, rclone, Mountpoint and GeeseFS.

`steps` has the work and its verification, and `figures` reports it. The README of the parent directory has the method.
"""
