"""Accounts with a hierarchical namespace, against a mock."""

import pytest

from blob.data_lake import URI, DataLake, Entry
from freshness.support import keys, known, start_sync
from s3.gateway import read
from stores import conformance
from stores.azure import azure_flags


@pytest.fixture
def lake():
    with DataLake() as lake:
        yield lake


@pytest.fixture
def cluster(lake, reused_cluster):
    reused_cluster.cli("ns", "create", "data", URI, *azure_flags(lake.endpoint))
    return reused_cluster


@pytest.mark.full
def test_a_hierarchical_namespace_conforms(lake):
    assert {"rename", "directories"} <= conformance.capabilities(URI, *azure_flags(lake.endpoint))
    assert lake.entries == {}


def test_no_key_is_lost_where_azure_sorts_the_slash_lowest(lake, cluster, s3):
    paths = sorted(["d/a/1", "d/a/b/1", "d/a/b.x", "d/a-v2/0", "d/a0", *(f"d/a.{number}" for number in range(5))])
    for path in paths:
        lake.create(path, Entry(b"x"))
    lake.page_size = 2
    # The gateway lists real directories as markers.
    listed = sorted([*paths, "d/", "d/a/", "d/a/b/", "d/a-v2/"])
    for index, after in enumerate(listed):
        page = s3.list_objects_v2(Bucket="data", StartAfter=after, MaxKeys=3)
        assert [it["Key"] for it in page.get("Contents", [])] == listed[index + 1 : index + 4]
    assert keys(s3) == listed
    start_sync(cluster, "/data")
    assert sorted(path for path, length in known(cluster).items() if length) == paths
    cluster.cli("fs", "stopSync", "/data")
    cluster.cli("fs", "rm", "-R", "/data/d")
    assert lake.entries == {}


def test_a_data_lake_directory_is_renamed_with_one_request(lake, cluster, s3):
    s3.put_object(Bucket="data", Key="é d/sub/f", Body=b"data")
    cluster.cli("fs", "mkdir", "/data/é d/empty")
    lake.clear()
    cluster.cli("fs", "mv", "/data/é d", "/data/e")
    assert read(s3, "e/sub/f") == b"data"
    assert len(lake.requests(("PutObject", "DeleteObject"))) == 1
    assert lake.requests(where=lambda request: "range" in request.headers) == [], "the data stays cached"
    assert sorted(lake.entries) == ["e", "e/empty", "e/sub", "e/sub/f"]


def test_the_kind_of_account_is_never_guessed(lake, reused_cluster):
    create = ["ns", "create", "data", URI, *azure_flags(lake.endpoint)]
    lake.refuse(where=lambda request: request.query.get("restype") == "account")
    with lake.refuse(where=lambda request: "action" in request.query):
        assert "set fs.azure.account.hns.enabled to true or false" in reused_cluster.run(*create).stderr
    lake.create("d/f", Entry())
    mistaken = reused_cluster.run(*create, "--attribute", "fs.azure.account.hns.enabled=false")
    assert "the account has a hierarchical namespace" in mistaken.stderr
    reused_cluster.cli(*create)
    reused_cluster.cli("fs", "mkdir", "/data/new")
    assert lake.entries["new"].is_directory
