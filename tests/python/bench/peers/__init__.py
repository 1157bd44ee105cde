"""GooseFS beside Alluxio, JuiceFS, MinIO and rclone, on the same workloads and the same remote store.

A sample runs for about 0.35 s, except for start-up, cold reads, writes, the directory rename and Spark. Start-up
includes formatting, and for GooseFS and JuiceFS a first contact with the store; readiness is polled every 50 ms.
Create, rename and delete use empty files that are not in the store. Spark reads through `gfs://`, through S3A for
MinIO, and through the mounts of the others. Alluxio's client reopens a stream whenever a random read moves to another
block. As root, the run has a network namespace with only loopback. The order of the systems reverses in each round.
"""
