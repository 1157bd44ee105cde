"""A new leader makes renames and deletes wait only for the uploads that are being completed."""

import concurrent.futures
import json

import pytest
from goosefs import WriteType

from conftest import eventually, get
from stores.cluster import store_flags
from test_group import connect

SECONDS = 60
ALL_REPORTED = "every worker has listed its uploads"


@pytest.mark.full
def test_only_the_completing_upload_delays_a_delete(group, bucket, proxy):
    group.run("ns", "create", "data", f"s3://{bucket.name}/", *store_flags(proxy.endpoint))
    client = connect(group)
    for directory in ["open", "completing"]:
        client.mkdir(f"/data/{directory}")
    # A worker that has just started cannot rule out requests of its previous process.
    web = group.worker_ports[1]
    eventually(lambda: json.loads(get(web, "/metrics/json"))["heartbeats"] > 20, SECONDS, "five seconds of heartbeats")
    writers = [client.create_file(f"/data/{it}/file", write_type=WriteType.Through) for it in ["open", "completing"]]
    for writer in writers:
        writer.write(b"content")
    with concurrent.futures.ThreadPoolExecutor() as pool, proxy.hold("PutObject", "completing/file") as upload:
        pool.submit(writers[1].close)
        upload.wait()
        group.kill(group.leader())
        log = group.directory / f"master{group.leader()}.log"
        eventually(lambda: ALL_REPORTED in log.read_text(), SECONDS, "the worker's report")
        waiting = pool.submit(group.run, "fs", "rm", "-R", "/data/completing")
        group.run("fs", "rm", "-R", "/data/open")
        assert not waiting.done()
        upload.release()
        waiting.result(SECONDS)
    eventually(lambda: bucket.keys() == [], SECONDS, "an empty bucket")
    client.close()
