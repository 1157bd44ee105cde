"""CHDFS, against stand-ins for a metadata-accelerated bucket and for chdfs-fuse."""
