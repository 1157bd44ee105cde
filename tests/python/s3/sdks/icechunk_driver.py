"""Works on one Icechunk repository, both through a gateway and directly.

The argument is a JSON object with the storage options of both. Each line of the input names a step, and each line of
the output is its result.
"""

import datetime
import json
import sys

import icechunk
import zarr

# A chunk of this many values is an object of its own.
CHUNK_VALUES = 1000
CHUNKS = 4


def storage(name):
    options = json.loads(sys.argv[1])[name]
    return icechunk.s3_storage(prefix="arrays", allow_http=True, force_path_style=True, **options)


def fill(repository, value):
    session = repository.writable_session("main")
    shape = (CHUNKS * CHUNK_VALUES,)
    array = zarr.create_array(
        session.store, name="a", shape=shape, chunks=(CHUNK_VALUES,), dtype="i8", compressors=None, overwrite=True
    )
    array[:] = value
    return session


def values(repository):
    array = zarr.open_array(repository.readonly_session("main").store, path="a", mode="r")
    return sorted(set(array[:].tolist()))


def collect(seconds_ahead):
    cutoff = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=seconds_ahead)
    return through_gateway.garbage_collect(cutoff).chunks_deleted


direct = icechunk.Repository.create(storage("direct"))
fill(direct, 1).commit("first")
# These chunks are never committed, so a collection must delete them.
fill(direct, 9)
through_gateway = icechunk.Repository.open(storage("gateway"))
STEPS = {
    "read": lambda: values(through_gateway),
    "commit": lambda: fill(direct, 2).commit("second"),
    "collect until now": lambda: collect(0),
    # Otherwise Icechunk spares the objects of the last second, whatever the gateway says.
    "collect": lambda: collect(60),
    "read directly": lambda: values(icechunk.Repository.open(storage("direct"))),
}
for line in sys.stdin:
    print(json.dumps(STEPS[line.strip()]()), flush=True)
