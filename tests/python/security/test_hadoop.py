"""Runs SecuredTest.java: the JAR with a token or a certificate."""

from hadoop import junit


def test_the_jar_on_a_secured_cluster(start_secured, tmp_path):
    cluster = start_secured(
        {"goosefs.master.security.impersonation.hive.users": "ann", "goosefs.security.plaintext.networks": "127.0.0.1"}
    )
    for name, mode in [("public", "755"), ("private", "700")]:
        (tmp_path / name).mkdir()
        cluster.cli("ns", "create", name, tmp_path / name)
        cluster.cli("fs", "chmod", mode, f"/{name}")
    credentials = {"token": cluster.token("hive"), "certificate": cluster.authority.issue("bob")}
    junit.run(["SecuredTest"], credentials | junit.secured_properties(cluster, "test"))
