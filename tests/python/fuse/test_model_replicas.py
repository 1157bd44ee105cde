"""The store sends a cold model once, however many readers load it at the same time."""

import contextlib

import pytest

from bench import replicas
from fuse.test_dense_reads import requested_bytes

pytestmark = [pytest.mark.full, pytest.mark.minio]


@pytest.mark.parametrize("start_readers", [replicas.mapping_readers, replicas.downloading_readers])
def test_eight_readers_fetch_a_cold_model_once(start_readers, bucket, proxy, tmp_path):
    model = replicas.safetensors_file(replicas.TENSORS)
    bucket.put(replicas.KEY, model)
    with contextlib.ExitStack() as cleanup:
        cluster = replicas.start_cluster(cleanup, tmp_path, bucket, proxy.endpoint)
        replicas.read_together(start_readers(cleanup, cluster), model)
    print(f"store bytes against the model's size: {requested_bytes(proxy) / len(model):.3f}")
    assert len(model) <= requested_bytes(proxy) <= 1.05 * len(model)
