"""A gateway whose worker list is older than a drain."""

import concurrent.futures
import getpass

import pytest

from s3.gateway import Endpoint, Upload, proxy_process


@pytest.mark.full
def test_parallel_parts_reach_the_worker_that_replaced_a_drained_one(start_fleet):
    fleet = start_fleet(1, settings={}, flags=["--wPolicy", "ASYNC_THROUGH"])
    with proxy_process(fleet, fleet.address) as (_, port), concurrent.futures.ThreadPoolExecutor(8) as pool:
        gateway = Endpoint.create_key(fleet.run, port, getpass.getuser())
        upload = Upload(gateway.client(), "f").put(1, b"first")
        fleet.start_workers(1)
        fleet.admin("drain", 0, "--wait")
        targets = [f"/data/f?partNumber={number}&uploadId={upload.at['UploadId']}" for number in range(2, 10)]
        statuses = set(pool.map(lambda target: gateway.request("PUT", target, b"part").status, targets))
        assert statuses - {503} == {200}
