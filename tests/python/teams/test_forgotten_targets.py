"""A write checks and keeps the rights of an object that the cache has forgotten."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from conftest import eventually
from s3.gateway import Endpoint, Response, local_port
from teams.test_rights import PRIVATE, SECRET, SECRET_PATH, put_private, recheck, rights, vanish


def test_mkdir_does_not_publish_a_private_object_that_was_listed_as_absent(start_cluster, bucket):
    cluster = start_cluster(flags=["--freshness", "10min"])
    bucket.put("hr/2026/keep", b"x")
    put_private(cluster, bucket)
    cluster.cli("fs", "chmod", "777", "/data/hr/2026")
    vanish(cluster, bucket)
    bucket.put(SECRET, b"again")
    made = cluster.run("fs", "mkdir", SECRET_PATH, user="bob")
    recheck(cluster)
    assert rights(cluster, SECRET_PATH) == PRIVATE
    assert "already exists" in made.stderr


def test_a_mkdir_that_races_with_forgetting_does_not_publish_a_private_object(cluster, bucket):
    put_private(cluster, bucket)
    cluster.cli("fs", "chmod", "777", "/data/hr/2026")
    bob = cluster.client({"goosefs.security.login.username": "bob"})
    with ThreadPoolExecutor() as pool:
        for _ in range(20):
            forgetting = pool.submit(bob.delete, SECRET_PATH, goosefs_only=True)
            creations = [pool.submit(bob.mkdir, SECRET_PATH) for _ in range(3)]
            forgetting.result()
            assert all(creation.exception() for creation in creations)
            assert rights(cluster, SECRET_PATH) == PRIVATE


def test_a_forgotten_private_name_can_be_created_once_its_object_is_gone(cluster, bucket):
    put_private(cluster, bucket)
    cluster.cli("fs", "chmod", "777", "/data/hr")
    cluster.cli("fs", "rm", "-R", "--goosefsOnly", "/data/hr/2026")
    bucket.put("hr/keep", b"x")
    bucket.delete(SECRET)
    cluster.cli("fs", "mkdir", "/data/hr/2026", user="bob")
    cluster.cli("fs", "touch", SECRET_PATH, user="bob")
    assert rights(cluster, SECRET_PATH).startswith("bob:")


@pytest.mark.parametrize(("user", "status"), [("alice", 200), ("bob", 403)])
def test_a_file_that_is_closed_and_forgotten_during_an_overwrite_stays_private(cluster, bucket, proxy, user, status):
    put_private(cluster, bucket)
    cluster.cli("fs", "chmod", "-R", "777", "/data/hr")
    gateway = Endpoint.create_key(cluster.cli, local_port(cluster), user)
    request = gateway.sign("PUT", SECRET_PATH, bytes(20 << 20))
    with socket.create_connection(("127.0.0.1", gateway.port), timeout=60) as connection:
        connection.sendall(request[:-1])
        eventually(lambda: proxy.requests("CreateMultipartUpload"), what="the upload to begin")
        cluster.cli("fs", "chmod", "600", SECRET_PATH)
        cluster.cli("fs", "rm", "--goosefsOnly", SECRET_PATH)
        connection.sendall(request[-1:])
        assert Response.read(connection).status == status
    assert rights(cluster, SECRET_PATH) == PRIVATE
