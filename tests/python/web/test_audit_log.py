"""The audit log of a live master."""

import datetime
import getpass
import stat

import pytest

from conftest import eventually
from s3.gateway import Endpoint, local_port
from stores.cluster import Cluster
from web.support import AUDITED, audit_files, audit_record, audit_records

USER = getpass.getuser()


def test_official_and_native_operations_are_recorded_with_their_results(start_local):
    cluster = start_local(AUDITED)
    official, name = cluster.client(), '/private/a "b"\n{"result":"OK"}'
    official.mkdir("/private")
    official.write_file(name, b"x")
    official.rename(name, "/private/f")
    cluster.cli("fs", "chmod", "700", "/private")

    record = audit_record(cluster, operation="Rename", user=USER, paths=[name, "/private/f"], result="OK")
    assert record["address"].startswith("127.0.0.1:")
    assert datetime.datetime.strptime(record["time"], "%Y-%m-%dT%H:%M:%S.%fZ").year >= 2025
    for operation in ["CreateFile", "CompleteFile"]:
        audit_record(cluster, operation=operation, paths=[name], result="OK")
    assert audit_record(cluster, paths=["/private"], mode="700")["address"].startswith("127.0.0.1:")

    with pytest.raises(Exception, match="(?i)permission|denied"):
        cluster.client({"goosefs.security.login.username": "ann"}).list_status("/private")
    record = audit_record(cluster, user="ann", operation="ListStatus", paths=["/private"], result="PERMISSION_DENIED")
    assert "ann" in record["error"]
    assert cluster.run("fs", "cat", "/private/f", user="bob").returncode == 1
    audit_record(cluster, user="bob", paths=["/private/f"], result="PERMISSION_DENIED")
    assert cluster.run("fs", "mkdir", "/one", "/private/two", user="cy").returncode == 1
    audit_record(cluster, user="cy", paths=["/one"], result="OK")
    audit_record(cluster, user="cy", paths=["/private/two"], result="PERMISSION_DENIED")
    assert cluster.run("ns", "create", "lake", cluster.directory, user="dee").returncode == 1
    audit_record(cluster, user="dee", operation="CreateNamespace", paths=["/lake"], result="PERMISSION_DENIED")

    # The gateway uses the native file-system service, whose failures are fields of successful responses.
    s3 = Endpoint.create_key(cluster.cli, local_port(cluster), "eve").client()
    s3.create_bucket(Bucket="open")
    s3.put_object(Bucket="open", Key="k", Body=b"x")
    audit_record(cluster, user="eve", operation="CommitGeneration", paths=["/open/k"], result="OK")
    with pytest.raises(s3.exceptions.ClientError):
        s3.get_object(Bucket="private", Key="f")
    audit_record(cluster, user="eve", operation="Lookup", paths=["/private/f"], result="PERMISSION_DENIED")
    assert stat.S_IMODE(audit_files(cluster)[0].stat().st_mode) == 0o600


def test_rotation_bounds_the_files_and_a_stop_loses_nothing(start_local):
    limits = {"goosefs.master.audit.logging.max.size": "4KB", "goosefs.master.audit.logging.max.files": 3}
    cluster = start_local(AUDITED | limits)
    official = cluster.client()
    for number in range(200):
        official.mkdir(f"/d{number}")
    cluster.stop()

    sizes = [file.stat().st_size for file in audit_files(cluster)]
    assert len(sizes) == 4 and max(sizes) <= 4096
    paths = [record["paths"][0] for record in audit_records(cluster) if record["operation"] == "CreateDirectory"]
    assert len(paths) > 50 and paths == [f"/d{number}" for number in range(200 - len(paths), 200)]


def test_an_unwritable_log_delays_records_but_not_requests(start_local, tmp_path):
    cluster = start_local(AUDITED)
    [log] = audit_files(cluster)
    log.unlink()
    log.mkdir()
    cluster.cli("fs", "mkdir", "/meanwhile")
    eventually(lambda: "cannot write the audit log" in cluster.output(), what="the error message")
    log.rmdir()
    audit_record(cluster, paths=["/meanwhile"], result="OK")

    with pytest.raises(AssertionError, match="cannot open the audit log"):
        Cluster(tmp_path / "refused", AUDITED | {"goosefs.master.audit.logging.file": tmp_path}).start()


def test_the_log_is_off_by_default(start_local):
    cluster = start_local()
    cluster.cli("fs", "mkdir", "/d")
    cluster.stop()
    assert audit_files(cluster) == []
