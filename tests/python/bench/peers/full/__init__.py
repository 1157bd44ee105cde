"""The full-cache rows. They count the bytes that the store sends, and time nothing, so `--rounds` has no effect.

GooseFS runs with its defaults, and each caching peer once with each of its policies. All have a quota of 100 files of
256 KiB, which `--shrink` divides. They replay the same trace at the same time, each with one reader on its mount and
its own counting proxy. The reader verifies every file, and then drops it from the kernel's page cache.

Every row starts new instances, except of Alluxio, whose earlier data then helps to fill its cache. Its LRFU policy
keeps the blocks that came first. That is ideal for epochs in an empty cache and useless otherwise, so both have rows.

The cache directories are measured during the reads, because a system may exceed its quota between evictions. The
results show the peak. rclone is set to evict every 100 ms instead of every minute.

The caches turn over in seconds. JuiceFS records access times in whole seconds, so it evicts more randomly than it would
at a real size. It runs only with its embedded metadata engine, because the engine does not affect its cache.
"""
