"""A day of mixed work in five minutes: without a cache, and on GooseFS, Alluxio and JuiceFS with the same space.

`plan` fixes the jobs and their start times, `data` generates the files, and `systems` connects each system. `jobs` runs
and verifies the work, `figures` reports it, and `request_log` saves the store's requests. The README of the parent
directory has the method and its limits.
"""
