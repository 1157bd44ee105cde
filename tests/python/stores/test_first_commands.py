"""Commands as a newcomer types them: they do what was meant, or say why not."""

import json

import pytest

from conftest import eventually
from stores.cluster import Cluster
from stores.s3 import SECRET_KEY

pytestmark = pytest.mark.shared_cluster


def refusal(cluster, *arguments, **options):
    done = cluster.run(*arguments, **options)
    assert done.returncode == 1, done
    return done.stderr


def test_an_address_in_a_path_wins_over_the_settings(module_cluster, start_local, tmp_path):
    configured = module_cluster
    other = start_local()
    for cluster in configured, other:
        cluster.cli("fs", "touch", "/both")
    here = f"gfs://{configured.address}/both"
    there = f"gfs://{other.address}/both"
    for words in [("rm", here, there), ("rm", there, here), ("rm", "/both", there), ("mv", there, "/moved")]:
        assert "one cluster" in refusal(configured, "fs", *words)
    (tmp_path / "list").write_text(there)
    assert "one cluster" in refusal(configured, "fs", "distributedLoad", "/both", "--list", tmp_path / "list")
    configured.cli("fs", "distributedLoad", "--list", tmp_path / "list")
    assert "/both" in other.cli("job", "ls")

    configured.cli("fs", "rm", there)
    assert (configured.store / "both").exists() and not (other.store / "both").exists()
    configured.cli("fs", "mv", here, "/moved")
    other.stop()
    assert other.address in refusal(configured, "fs", "rm", f"gfs://{other.address}/moved")
    assert (configured.store / "moved").exists()


def test_a_misspelt_namespace_causes_a_warning(cluster):
    for words in [("copyFromLocal", __file__, "/dtaa/out/f"), ("mkdir", "/Data/d"), ("touch", "/dat/f")]:
        done = cluster.run("fs", *words)
        assert done.returncode == 0 and "did you mean /data?" in done.stderr
    for path in ["/data/f", "/scratch/f"]:
        assert cluster.run("fs", "copyFromLocal", __file__, path).stderr == ""


def test_without_a_root_store_only_namespaces_accept_files(start_cluster, bucket):
    cluster = start_cluster(arguments=["--root-ufs", "none"])
    cluster.restart()
    for words in [("fs", "copyFromLocal", __file__, "/dtaa/f"), ("fs", "mkdir", "/d"), ("fsadmin", "backup")]:
        assert "no root store" in refusal(cluster, *words)
    with pytest.raises(Exception, match="no root store"):
        cluster.client().mkdir("/d")
    cluster.cli("fs", "touch", "/data/f")
    assert bucket.keys() == ["f"] and not cluster.store.exists()
    assert cluster.cli("fs", "ls", "/").split()[-1] == "/data"
    cluster.cli("doctor")
    cluster.cli("ns", "delete", "data")


def test_a_trailing_slash_names_a_directory(cluster, bucket, tmp_path):
    (tmp_path / "f").write_text("x")
    cluster.cli("fs", "copyFromLocal", tmp_path / "f", "/data/new/")
    cluster.cli("fs", "cp", "/data/new/f", "/data/copy/")
    cluster.cli("fs", "copyToLocal", "/data/new/f", f"{tmp_path}/local/")
    assert (tmp_path / "local/f").read_text() == "x"
    assert "not a directory" in refusal(cluster, "fs", "mv", "/data/new/f", "/data/missing/")
    assert "names a directory" in refusal(cluster, "fs", "touch", "/data/missing/")
    refusal(cluster, "fs", "copyFromLocal", tmp_path / "f", "/data/new/f/")
    assert [key for key in bucket.keys() if not key.endswith("/")] == ["copy/f", "new/f"]


def test_loading_an_unreadable_file_fails_even_if_it_is_cached(cluster):
    cluster.cli("fs", "copyFromLocal", __file__, "/data/f")
    eventually(lambda: " 100% " in cluster.cli("fs", "ls", "/data/f"))
    cluster.cli("fs", "load", "/data/f", user="bob")
    cluster.cli("fs", "chmod", "600", "/data/f")
    assert "/data/f" in refusal(cluster, "fs", "load", "/data", user="bob")


def test_a_dry_run_says_that_a_load_does_not_fit(start_cluster, bucket):
    bucket.put("f", bytes(3 << 20))
    cluster = start_cluster({"goosefs.worker.tieredstore.level0.dirs.quota": "2MB"})
    assert cluster.cli("fs", "load", "--dryrun", "/data").startswith("/data does not fit, and would be refused")


@pytest.mark.parametrize("colon", [r"\:", r"\x3a"])
def test_all_commands_read_an_escaped_colon_alike(cluster, colon):
    cluster.cli("fs", "grant", f"a{colon}1:b{colon}1", "/data/d", "--reader", f"user:c{colon}1")
    assert "owner: a:1\ngroup: b:1\n" in cluster.cli("fs", "stat", "/data/d")
    cluster.cli("fs", "chown", f"a{colon}2", "/data/d")
    cluster.cli("fs", "chgrp", f"b{colon}2", "/data/d")
    assert "owner: a:2\ngroup: b:2\n" in cluster.cli("fs", "stat", "/data/d")
    cluster.cli("fs", "setfacl", "-m", f"user:c{colon}1:rwx", "/data/d")
    assert [it for it in cluster.cli("fs", "getfacl", "/data/d").split() if it.startswith("user:c")] == [
        r"user:c\x3a1:rwx"
    ]


def test_habits_from_other_tools_work_or_name_the_equivalent(cluster):
    assert cluster.cli("help") == cluster.cli("--help")
    assert "Usage: goosefs fs ls" in cluster.cli("help", "fs", "ls")
    for _ in range(2):
        cluster.cli("fs", "mkdir", "-p", "/data/a/b")
    assert cluster.cli("fs", "ls", "-la", "/data/a") == cluster.cli("fs", "ls", "/data/a")
    for command, equivalent in {"logLevel": "RUST_LOG", "copyDir": "rsync", "runTest": "runTests"}.items():
        done = cluster.run(command, "--level", "DEBUG")
        assert done.returncode == 2 and equivalent in done.stderr


def test_the_web_port_is_explained_as_a_wrong_port(module_cluster):
    message = refusal(module_cluster, "fs", "ls", f"gfs://127.0.0.1:{module_cluster.ports['web']}/")
    assert "not the RPC port" in message and "{" not in message


def test_doctor_runs_the_checks_that_an_ordinary_user_may(cluster):
    assert "need a superuser" in cluster.cli("doctor", "/data", user="bob")
    report = json.loads(cluster.cli("doctor", "--json", user="bob"))
    assert "keys" in report["skipped"] and "servers" in report


@pytest.mark.parametrize("value", ["{} # fast", '"{}"', "{0}, '{0}2'"])
def test_format_refuses_quotes_and_comments_in_a_path(tmp_path, monkeypatch, value):
    monkeypatch.chdir(tmp_path)
    site = tmp_path / "goosefs-site.properties"
    path = value.format(tmp_path / "nvme")
    site.write_text(f"goosefs.work.dir={tmp_path}\ngoosefs.worker.tieredstore.level0.dirs.path={path}\n")
    assert f"{site}:2" in refusal(Cluster(tmp_path), "format")
    assert Cluster(tmp_path).run("validateConf").returncode == 1
    assert list(tmp_path.iterdir()) == [site]


def test_collected_information_has_no_secret(start_cluster, tmp_path):
    cluster = start_cluster({"goosefs.master.ufs.active.sync.webhook.token": "PLANTED-server-setting"})
    (cluster.directory / "goosefs-site.properties").write_text(
        f"goosefs.work.dir={cluster.directory}\n"
        "fs.cosn.userinfo.secretKey=PLANTED-site\n"
        "fs.cosn.userinfo.secrtKey=PLANTED-misspelt\n"
        "goosefs.fuse.fs.name=${fs.cosn.userinfo.secretKey}\n"
        "goosefs.underfs.s3.endpoint=http://ann:PLANTED-url@127.0.0.1:1\n"
        "PLANTED-wrapped\n"
    )
    key = max((cluster.directory / "secret.key").read_text().split(), key=len)
    (cluster.directory / "logs/old.log").write_text(
        f"an ordinary line\nPLANTED-site PLANTED-variable PLANTED-flag {key}\n"
        f"ns create --secret s3a.secretKey={SECRET_KEY}\n"
        '{"SessionToken": "two PLANTED words"}\n'
        "Authorization: Basic PLANTED\nGET /f?sv=1&sig=PLANTED\nGET /f?X-Amz-Signature=PLANTED\n"
        "gfs1.00000000.PLANTED eyJhbGciOi.PLANTED.x AKIAPLANTED000000000\n"
        "-----BEGIN PRIVATE KEY-----\nPLANTED\n-----END PRIVATE KEY-----\nthe last line\n"
    )
    (tmp_path / "private").write_text("PLANTED-link")
    (cluster.directory / "logs/link.log").symlink_to(tmp_path / "private")

    def collect(output):
        environment = {"AWS_SECRET_ACCESS_KEY": "PLANTED-variable", "UNRELATED": "PLANTED-other"}
        cluster.cli("collectInfo", output, "-Ds3a.secretKey=PLANTED-flag", environment=environment)
        text = "".join(file.read_text() for file in output.iterdir())
        assert [line for line in text.splitlines() if any(it in line for it in ["PLANTED", SECRET_KEY, key])] == []
        assert "an ordinary line" in text and "the last line" in text and "goosefs.master.rpc.port=" in text
        assert output.stat().st_mode & 0o077 == 0
        return text

    assert "Live Workers: 1" in collect(tmp_path / "running")
    cluster.stop()
    assert "no master can be reached" in collect(tmp_path / "stopped")
