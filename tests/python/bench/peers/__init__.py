"""GooseFS beside Alluxio, JuiceFS, MinIO and rclone, on the same workloads and the same remote store."""
