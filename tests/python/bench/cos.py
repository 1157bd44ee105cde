"""Cold reads of a single-block object from the COS mock, against the S3 mock.

Both mocks are behind the standard remote store. The objects have multipart ETags, because over plain HTTP an S3 object
whose ETag is an MD5 is read with one request. The first round is a warm-up.
"""

import random
import statistics
from collections.abc import Iterator

from bench import harness
from bench.harness import Figure, Run
from clouds.vendors import S3, Cos
from stores.cluster import Cluster

FILE_BYTES = 40_000_000
TARGET = 1.2


def cold_read(run: Run) -> Iterator[Figure]:
    content = random.Random(0).randbytes(run.scaled(FILE_BYTES))
    cluster = run.start(Cluster(run.directory))
    client = cluster.client()
    stores = {"amazon": S3(), "tencent": Cos()}
    for name, store in stores.items():
        run.cleanup.enter_context(store)
        store.endpoint = run.remote_store(store.server_port).endpoint
        cluster.cli(*store.create_arguments(name))

    def seconds(name: str, number: int) -> float:
        stores[name].put(str(number), content, etag_suffix="-5")
        path = f"/{name}/{number}"
        cluster.cli("fs", "stat", path)
        stores[name].clear()
        elapsed, received = harness.timed(lambda: client.read_file(path))
        assert received == content
        return elapsed

    rounds = [{name: seconds(name, number) for name in stores} for number in range(run.rounds + 1)][1:]
    for name, label in {"amazon": "S3", "tencent": "COS"}.items():
        median = statistics.median(times[name] for times in rounds)
        requests = len(stores[name].requests("GetObject"))
        yield Figure(f"cold read from {label}", f"{median * 1000:.0f} ms, {requests} GETs")
    ratio = statistics.median(times["tencent"] / times["amazon"] for times in rounds)
    yield Figure("COS against S3", f"{ratio:.2f}× the time", f"≤ {TARGET}×", ratio <= TARGET)


if __name__ == "__main__":
    harness.main({"cold": cold_read})
