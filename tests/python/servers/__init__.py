"""One suite against real object stores: MinIO, Ceph RGW, SeaweedFS and Azurite."""
