"""Rights survive the deletes, copies and moves of S3 tools."""

import types

import pytest

from s3.gateway import Upload, fails, listed, read
from s3.test_deletes import delete

pytestmark = pytest.mark.shared_cluster


@pytest.fixture
def start_teams(start_cluster, connect):
    """Starts the teams of docs/operate/teams.md. The result has an S3 client for each user."""

    def start(*arguments, **options):
        cluster = start_cluster(*arguments, **options)
        cluster.cli("group", "add", "risk", "alice", "amir")
        cluster.cli("group", "add", "ads", "bob")
        cluster.cli("fs", "grant", "alice:risk", "/data/risk", "--reader", "user:guest")
        clients = {user: connect(cluster, user).client() for user in ["alice", "amir", "bob", "guest"]}
        return types.SimpleNamespace(
            cluster=cluster,
            admin=connect(cluster).client(),
            fs=lambda *words: cluster.cli("fs", *words, user="alice"),
            rights=lambda key: cluster.cli("fs", "getfacl", f"/data/{key}").splitlines()[1:],
            **clients,
        )

    return start


@pytest.fixture
def teams(start_teams):
    return start_teams()


def put(s3, key, bucket="data"):
    s3.put_object(Bucket=bucket, Key=key, Body=b"" if key.endswith("/") else b"data")


def empty(s3, prefix):
    assert delete(s3, [prefix, *listed(s3, Prefix=prefix, StartAfter=prefix)[0]]) == {}


def copy_in_store(s3, source, target):
    s3.copy_object(Bucket="data", Key=target, CopySource=f"data/{source}")


def copy_through_gateway(s3, source, target):
    s3.copy_object(Bucket="data", Key=target, CopySource=f"data/{source}", ChecksumAlgorithm="SHA256")


def copy_in_parts(s3, source, target):
    upload = Upload(s3, target)
    part = s3.upload_part_copy(**upload.at, PartNumber=1, CopySource=f"data/{source}")
    upload.parts[1] = part["CopyPartResult"]["ETag"]
    upload.complete()


@pytest.mark.parametrize("policy", ["CACHE_THROUGH", "MUST_CACHE"])
def test_a_private_directory_that_is_emptied_and_refilled_stays_private(start_teams, bucket, policy):
    teams = start_teams(flags=["--wPolicy", policy])
    teams.fs("mkdir", "/data/risk/hr")
    teams.fs("chmod", "700", "/data/risk/hr")
    before = teams.rights("risk/hr")
    for keys in [["f"], ["", "f"], ["d/", "d/f"], ["d/e/f"]]:
        empty(teams.alice, "risk/hr/")
        assert listed(teams.alice, Prefix="risk/", Delimiter="/")[1] == bucket.keys("risk/hr") == []
        for key in keys:
            with fails("AccessDenied"):
                put(teams.amir, f"risk/hr/{key}")
            put(teams.alice, f"risk/hr/{key}")
        assert teams.rights("risk/hr") == before
        with fails("AccessDenied"):
            read(teams.guest, f"risk/hr/{keys[-1]}")


def test_a_team_recreates_its_emptied_prefix_with_the_shared_directory(teams):
    teams.fs("mkdir", "/data/risk/reports")
    teams.fs("setfacl", "-m", "group:ads:--x", "/data/risk")
    teams.fs("setfacl", "-m", "group:ads:r-x,default:group:ads:r-x", "/data/risk/reports")
    put(teams.amir, "risk/reports/f")
    before = {key: teams.rights(key) for key in ["risk", "risk/reports", "risk/reports/f"]}
    for write in [put, lambda s3, key: Upload(s3, key).put(1, b"data").complete()]:
        empty(teams.admin, "risk/")
        assert listed(teams.admin, Delimiter="/") == ([], [])
        with fails("AccessDenied"):
            write(teams.bob, "risk/reports/f")
        write(teams.amir, "risk/reports/f")
        assert {key: teams.rights(key) for key in before} == before
        assert read(teams.bob, "risk/reports/f") == b"data"


def test_restoring_a_directorys_rights_costs_no_store_request(start_cluster, connect, proxy):
    # By default, a missing name is rechecked after a second, so a pause would add a lookup.
    cluster = start_cluster(flags=["--freshness", "1h"])
    s3 = connect(cluster).client()
    for mode in ["755", "700"]:
        cluster.cli("fs", "mkdir", f"/data/{mode}")
        cluster.cli("fs", "chmod", mode, f"/data/{mode}")
        put(s3, "kept")
        empty(s3, f"{mode}/")
        proxy.clear()
        put(s3, f"{mode}/f")
        assert [request.operation for request in proxy.requests()] == ["PutObject"], mode


def test_a_private_directory_of_a_local_store_outlives_its_marker(cluster, s3, connect):
    cluster.cli("fs", "mkdir", "/disk/hr")
    cluster.cli("fs", "chmod", "700", "/disk/hr")
    s3.delete_object(Bucket="disk", Key="hr/")
    assert listed(s3, "disk") == listed(s3, "disk", Delimiter="/") == ([], [])
    put(s3, "hr/f", "disk")
    with fails("AccessDenied"):
        read(connect(cluster, "guest").client(), "hr/f", "disk")


@pytest.mark.parametrize("copy", [copy_in_store, copy_through_gateway, copy_in_parts])
def test_the_copy_of_a_private_file_keeps_its_rights(teams, copy):
    for number, change in enumerate([["chmod", "600"], ["setfacl", "-x", "user:guest"]]):
        source = f"risk/{number}"
        put(teams.alice, source)
        copy(teams.alice, source, f"{source}-existing")
        copy(teams.amir, source, f"{source}-amirs")
        assert read(teams.guest, f"{source}-existing") == b"data"
        teams.fs(*change, f"/data/{source}")
        for s3, suffix in [(teams.alice, "new/f"), (teams.alice, "existing"), (teams.admin, "by-admin")]:
            copy(s3, source, f"{source}-{suffix}")
            assert teams.rights(f"{source}-{suffix}") == teams.rights(source)
            with fails("AccessDenied"):
                read(teams.guest, f"{source}-{suffix}")
        with fails("AccessDenied") as refusal:
            copy(teams.alice, source, f"{source}-amirs")
        refusal.match("delete it first")


def test_a_listing_names_an_unreadable_directory_and_the_remedy(teams):
    put(teams.alice, "risk/hr/f")
    teams.fs("chmod", "700", "/data/risk/hr")
    with fails("AccessDenied") as refusal:
        listed(teams.amir, Prefix="risk/")
    refusal.match("/data/risk/hr.*goosefs.proxy.s3.list.skip.unreadable")


def test_settings_skip_a_private_directory_in_listings_and_keep_it_from_recursive_deletes(start_teams, bucket):
    settings = ["goosefs.proxy.s3.list.skip.unreadable", "goosefs.security.authorization.recursive.delete.strict"]
    teams = start_teams(dict.fromkeys(settings, "true"))
    keys = [f"risk/p/{name}" for name in ["a", "hr/", "hr/d/f", "hr/f", "z/f"]]
    for key in keys:
        put(teams.alice, key)
    teams.fs("chmod", "700", "/data/risk/p/hr")
    assert listed(teams.alice, Prefix="risk/p/")[0] == keys
    for size in [1, 1000]:
        assert listed(teams.amir, Prefix="risk/p/", MaxKeys=size)[0] == ["risk/p/a", "risk/p/hr/", "risk/p/z/f"]
    assert listed(teams.amir, Prefix="risk/p/", StartAfter="risk/p/hr/d/")[0] == ["risk/p/z/f"]
    with fails("AccessDenied"):
        listed(teams.amir, Prefix="risk/p/hr/")

    assert "/data/risk/p/hr" in teams.cluster.run("fs", "rm", "-R", "/data/risk/p", user="amir").stderr
    assert bucket.keys("risk/p/") == keys
    teams.fs("rm", "-R", "/data/risk/p")
    assert bucket.keys("risk/p/") == []


def test_every_bucket_can_be_the_source_of_a_copy_but_no_hidden_directory(cluster, s3):
    for name in ["hr", "Raw_Data"]:
        cluster.cli("fs", "mkdir", f"/{name}")
        put(s3, "a b+é?", name)
        s3.copy_object(Bucket="data", Key=name, CopySource={"Bucket": name, "Key": "a b+é?", "VersionId": "null"})
        assert read(s3, name) == b"data"
    for source in [".goosefs.system/f", "../hr/f", "hr"]:
        with fails("InvalidArgument"):
            s3.copy_object(Bucket="data", Key="f", CopySource=source)


def test_a_default_acl_on_either_side_opens_no_private_copy(teams):
    teams.fs("mkdir", "/data/risk/closed")
    teams.fs("setfacl", "-m", "default:user:guest:---,default:group::---", "/data/risk/closed")
    put(teams.alice, "risk/closed/leaving")
    teams.fs("chmod", "600", "/data/risk/closed/leaving")
    copy_in_store(teams.alice, "risk/closed/leaving", "risk/leaving")
    put(teams.alice, "risk/entering")
    teams.fs("setfacl", "-x", "user:guest", "/data/risk/entering")
    copy_in_store(teams.alice, "risk/entering", "risk/closed/entering")
    for key in ["risk/leaving", "risk/closed/entering"]:
        with fails("AccessDenied"):
            read(teams.amir, key)
