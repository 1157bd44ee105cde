"""A namespace keeps the endpoint that it resolved, and a wrong address is explained at once."""

import pytest

from clouds.vendors import S3, Cos, Gcs, Oss
from stores.azure import KEY_FLAGS
from stores.cluster import UNRECORDED_ENDPOINT

KEY = {"AWS_ACCESS_KEY_ID": "user", "AWS_SECRET_ACCESS_KEY": "secret-user"}
# Nothing listens here in the module's private network.
CLOSED = "127.0.0.1:9"


def secrets(vendor):
    return [f"--secret={name}={value}" for name, value in zip(vendor.key_properties, KEY.values(), strict=True)]


def refusal(cluster, *arguments, **options):
    done = cluster.run("ns", "create", "data", *arguments, **options)
    assert done.returncode == 1, done
    return done.stderr


def test_another_environment_does_not_serve_another_bucket_of_the_same_name(start_local):
    with S3() as production, S3() as staging:
        for prefix in ["root", "data"]:
            production.put(f"{prefix}/file", b"production")
        environment = KEY | {"AWS_ENDPOINT_URL": production.endpoint}
        settings = {"fs.s3a.multipart.size": "16M"}
        cluster = start_local(settings, environment=environment, arguments=["--root-ufs", "s3://bucket/root"])
        assert "own key is not sent" in refusal(cluster, "s3://bucket/data", *secrets(S3))

        cluster.environment["AWS_ENDPOINT_URL"] = staging.endpoint
        done = cluster.run("ns", "create", "data", "s3://bucket/data")
        assert f"Endpoint: {production.endpoint}\nCredentials on the master: environment variables" in done.stdout
        assert f"{staging.endpoint}, but the namespace uses {production.endpoint}" in done.stderr

        cluster.restart()
        cluster.cli("ns", "update", "data", "--attribute", "fs.s3a.multipart.size=16M")
        assert cluster.cli("fs", "cat", "/data/file") == cluster.cli("fs", "cat", "/file") == "production"
        assert not staging.requests()


def test_a_namespace_without_a_recorded_endpoint_follows_the_server(start_local):
    with S3() as first, S3() as second:
        second.put("file", b"second")
        cluster = start_local(environment=KEY | {"AWS_ENDPOINT_URL": first.endpoint, "AWS_REGION": S3.region})
        cluster.cli("ns", "create", "data", S3.uri, UNRECORDED_ENDPOINT)
        cluster.environment["AWS_ENDPOINT_URL"] = second.endpoint
        cluster.restart()
        assert cluster.cli("fs", "cat", "/data/file") == "second"


def test_a_key_in_only_the_callers_shell_is_explained(cluster):
    with S3() as store:
        message = refusal(cluster, store.uri, "--endpoint-url", store.endpoint, environment=KEY)
        assert "not your AWS_ACCESS_KEY_ID" in message and "--no-sign-request" in message
        assert not store.requests()


@pytest.mark.parametrize(
    "arguments",
    [
        [S3.uri, "--no-sign-request"],
        [Gcs.uri, "--no-sign-request"],
        [Oss.uri, "--region=cn-test", *secrets(Oss)],
        ["abfss://box@lake.dfs.test", *KEY_FLAGS],
        [f"hdfs://{CLOSED}"],
    ],
    ids=lambda arguments: arguments[0],
)
def test_a_closed_port_is_reported_without_waiting_for_the_clients_timeout(cluster, arguments):
    endpoint = [f"--endpoint-url=http://{CLOSED}"] if arguments[1:] else []
    message = refusal(cluster, *arguments, *endpoint, "-Dgoosefs.user.network.rpc.timeout=1h")
    assert CLOSED in message and "refused" in message and "check the address" in message


@pytest.mark.parametrize("vendor", [S3, Cos, Gcs, Oss])
def test_a_refusal_has_its_remedy_after_a_few_requests(cluster, vendor):
    with vendor() as store:
        for status, code, remedy in [
            (404, "NoSuchBucket", "create it or correct the address"),
            (404, "", "correct the address"),
            (403, "InvalidAccessKeyId", "(credentials: the mount's secrets); correct or renew it"),
            (502, "BadGateway", "check the address"),
        ]:
            with store.refuse(status=status, code=code) as rule:
                assert remedy in refusal(cluster, store.uri, *store.flags())
            assert len(rule.requests) <= 4


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ([S3.uri, "--endpoint-url", CLOSED], "start it with http://"),
        ([S3.uri, "--endpoint-url", f"http://user:hush@{CLOSED}"], "must not contain a credential"),
        ([S3.uri, "--endpoint-url", ""], "is empty"),
        ([S3.uri, "--region=a", "--attribute=fs.s3a.endpoint.region=b"], "has another value"),
        ([S3.uri, "--region", "US East"], "is not a region"),
        ([S3.uri, "--profile", "typo"], '"typo" does not exist'),
        ([Cos.uri, "--no-sign-request", "--endpoint-url=http://cos.test"], "host name is unknown"),
        ([Gcs.uri, "--profile", "a"], "--profile: it does not apply to gs stores"),
        (["/srv", "--region", "a"], "--region: it does not apply to file stores"),
    ],
)
def test_a_wrong_flag_is_explained(cluster, arguments, words):
    message = refusal(cluster, *arguments)
    assert words in message and "hush" not in message


def test_an_endpoint_without_its_scheme_is_explained(cluster):
    flags = ["--no-sign-request", f"--attribute=fs.s3a.endpoint=127.0.0.1:{cluster.ports['web']}"]
    assert "start the endpoint with http://" in refusal(cluster, S3.uri, *flags)


def test_a_slow_store_gets_a_notice_and_is_mounted(cluster):
    with S3() as store:
        store.refuse(status=500, code="InternalError", times=1)
        with store.hold():
            command = cluster.spawn(*store.create_arguments("data"))
            assert "Still waiting" in command.stderr.readline()
        assert command.wait() == 0


@pytest.mark.parametrize(("prefix", "warns"), [("", False), ("train", False), ("trai", True)])
def test_a_misspelt_prefix_gets_a_warning(cluster, prefix, warns):
    with S3() as store:
        store.put("train/file", b"x")
        done = cluster.run("ns", "create", "data", store.uri + prefix, *store.flags())
        assert done.returncode == 0
        assert ("check the spelling" in done.stderr) == warns


def test_a_local_root_is_shown_without_a_write_policy(cluster):
    assert "wPolicy=UNSET" in cluster.cli("ns", "stat", "/")
