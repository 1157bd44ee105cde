"""A refusal's cause decides the error code, whatever the key."""

import os

import pytest

from s3.gateway import Endpoint, fails, proxy_process

# These keys contain phrases from which gateways up to 0.3.0 infer the cause.
MISLEADING_KEYS = ["the store is full: no", "a: InvalidTag", "it changed in its under store"]
# The store's code, and the gateway's.
REFUSALS = {
    "InvalidRequest": "InvalidArgument",
    "InvalidObjectState": "AccessDenied",
    "KeyTooLongError": "KeyTooLongError",
    "InvalidTag": "InvalidTag",
}


def check_codes(s3, bucket, proxy, key):
    bucket.put(key, b"1")
    for code, expected in REFUSALS.items():
        with proxy.refuse(("GetObject", "PutObject"), status=400, code=code):
            with fails(expected):
                s3.get_object(Bucket="data", Key=key)
            with fails(expected):
                s3.put_object(Bucket="data", Key=f"{key}.{code}", Body=b"2")


def test_a_key_does_not_change_the_error_code(s3, bucket, proxy):
    for key in MISLEADING_KEYS:
        check_codes(s3, bucket, proxy, key)


@pytest.mark.full
@pytest.mark.parametrize("old", ["servers", "gateway"])
def test_error_codes_are_the_same_with_earlier_releases(start_cluster, connect, bucket, proxy, recent_binary, old):
    current = os.environ["GOOSEFS_BIN"]
    cluster = start_cluster(binary=recent_binary if old == "servers" else current)
    builtin = connect(cluster)
    cluster.binary = recent_binary if old == "gateway" else current
    with proxy_process(cluster, cluster.address) as (_, port):
        check_codes(Endpoint(port, builtin.key_id, builtin.secret).client(), bucket, proxy, "plain")
