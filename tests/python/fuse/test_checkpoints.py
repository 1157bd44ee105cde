"""Checkpoints that are written under a temporary name and renamed, mostly under the policy ASYNC_THROUGH.

A call that returns while `proxy` holds the uploads has not waited for them.
"""

import errno
import os
import sys

import pytest

from conftest import eventually
from fuse import tools
from fuse.conftest import MIB, REWRITE, SMALL_STREAM_LIMIT, consistently, content, fails
from stores.cluster import store_flags
from stores.test_persist_conflicts import failed_persists

ASYNC = ["--wPolicy", "ASYNC_THROUGH"]
PROMPT_UPLOADS = {
    "goosefs.master.persistence.initial.wait.time": "0s",
    "goosefs.master.worker.heartbeat.interval": "100ms",
}
UPLOAD_AT_RENAME = "goosefs.user.file.persistence.initial.wait.time=10min,goosefs.user.file.persist.on.rename=true"
# Two parts of a multipart upload.
DATA = content(9 * MIB + 1)
full = pytest.mark.full


@pytest.fixture
def cluster(start_cluster):
    return start_cluster(PROMPT_UPLOADS, ASYNC)


@pytest.fixture
def writer(mount, start_process):
    return start_process(mount)


def wait_for_exactly(bucket, objects):
    eventually(lambda: set(objects) <= set(bucket.keys()), 90, "the uploads")
    assert bucket.contents() == objects
    eventually(lambda: not bucket.open_uploads(), 90, "the abandoned uploads to be aborted")


def test_fsync_close_and_rename_do_not_wait_for_a_running_upload(cluster, bucket, proxy, writer, start_mount):
    with proxy.hold("UploadPart", "tmp") as parts:
        file = writer.create("tmp", REWRITE, DATA)
        writer.fsync(file)
        writer.close(file)
        parts.wait(2)
        with proxy.hold("UploadPart", "model"):
            writer.rename("tmp", "model")
            other = start_mount(cluster)
            assert os.listdir(other.path) == ["model"] and (other / "model").read_bytes() == DATA
            assert bucket.keys() == []
        wait_for_exactly(bucket, {"model": DATA})
        parts.discard()
    assert not proxy.requests(("CopyObject", "UploadPartCopy"))


@pytest.mark.parametrize("successor", [{}, {"tmp": b"next"}], ids=["free name", "reused name"])
def test_a_rename_during_the_upload_logs_no_warning(cluster, bucket, proxy, writer, successor):
    with proxy.hold("UploadPart", "tmp") as parts:
        writer.write_file("tmp", DATA)
        parts.wait(2)
        # The worker looks at the key just before it asks for its grant.
        lookup = proxy.hold("HeadObject", "tmp", times=1)
    with proxy.hold("UploadPart", "model"):
        with lookup:
            lookup.wait()
            writer.rename("tmp", "model")
            for name, data in successor.items():
                writer.write_file(name, data)
                eventually(bucket.keys, 90, "the upload of the new file")
        eventually(lambda: proxy.requests("AbortMultipartUpload", "tmp"), 90, "the end of the first attempt")
    wait_for_exactly(bucket, {"model": DATA} | successor)
    assert [line for line in cluster.output().splitlines() if "WARN" in line and "persist" in line] == []


def test_a_directory_rename_moves_stored_shards_and_does_not_wait_for_the_others(
    cluster, bucket, proxy, writer, start_mount, start_process
):
    writer.mkdir("tmp")
    writer.write_file("tmp/0", b"stored")
    cluster.cli("fs", "persist", "/data/tmp")
    with proxy.hold("UploadPart") as parts:
        start_process(start_mount(cluster)).write_file("tmp/1", DATA)
        parts.wait(2)
        writer.rename("tmp", "step")
        assert bucket.keys() == ["step/", "step/0"]
        assert writer.read_file("step/1") == DATA
    wait_for_exactly(bucket, {"step/0": b"stored", "step/1": DATA})


@full
@pytest.mark.parametrize(("directory", "marker"), [("tmp", "_SUCCESS"), ("_temporary", "part")])
def test_the_rename_of_a_jobs_output_waits_for_its_uploads(bucket, proxy, writer, directory, marker):
    writer.mkdir(directory)
    with proxy.hold("UploadPart") as parts:
        writer.write_file(f"{directory}/data", DATA)
        writer.write_file(f"{directory}/{marker}", b"")
        parts.wait()
        writer.start("rename", directory, "out")
        consistently(lambda: not writer.is_done())
    writer.result()
    assert bucket.contents() == {"out/data": DATA, f"out/{marker}": b""}


def test_a_jobs_output_is_stored_by_a_rename_that_precedes_its_uploads(start_cluster, bucket, start_mount):
    mount = start_mount(start_cluster({}, ASYNC))
    mount.sh("mkdir tmp; echo rows >tmp/data; touch tmp/_SUCCESS; mv tmp out")
    assert bucket.contents() == {"out/data": b"rows\n", "out/_SUCCESS": b""}


@full
def test_delayed_shards_are_uploaded_once_under_their_final_names(cluster, bucket, proxy, start_mount, start_process):
    writer = start_process(start_mount(cluster, options=UPLOAD_AT_RENAME))
    writer.mkdir("tmp")
    writer.write_file("tmp/0", b"shard")
    consistently(lambda: bucket.keys() == ["tmp/"])
    writer.rename("tmp", "step")
    wait_for_exactly(bucket, {"step/0": b"shard"})
    assert not proxy.requests("PutObject", "tmp/0")


@full
def test_a_rename_waits_for_an_upload_that_is_completing(bucket, proxy, writer):
    with proxy.hold("CompleteMultipartUpload") as completion:
        writer.write_file("tmp", DATA)
        completion.wait()
        writer.start("rename", "tmp", "model")
        consistently(lambda: not writer.is_done())
    writer.result()
    assert bucket.contents() == {"model": DATA}


def test_replacing_or_moving_a_stored_object_is_in_the_store_on_return(bucket, writer):
    bucket.put("model", b"old")
    writer.write_file("tmp", b"renamed")
    writer.rename("tmp", "model")
    assert bucket.contents() == {"model": b"renamed"}
    writer.write_file("model", b"rewritten")
    assert bucket.contents() == {"model": b"rewritten"}
    writer.rename("model", "best")
    assert bucket.contents() == {"best": b"rewritten"}


def test_an_outside_writer_keeps_the_target_and_the_checkpoint_survives(cluster, bucket, proxy, writer):
    with proxy.hold("UploadPart"):
        writer.write_file("tmp", DATA)
        writer.rename("tmp", "model")
        bucket.put("model", b"theirs")
    eventually(lambda: failed_persists(cluster), 60, "the file to be parked")
    writer.rename("model", "ours")
    wait_for_exactly(bucket, {"model": b"theirs", "ours": DATA})


@pytest.mark.parametrize("command", ['cat "$1" >tmp', pytest.param('dd if="$1" of=tmp bs=1M', marks=full)])
def test_redirected_output_does_not_wait_for_the_store(bucket, proxy, mount, tmp_path, command):
    (tmp_path / "source").write_bytes(DATA)
    with proxy.hold("UploadPart"):
        mount.sh(f"{command}; mv tmp model; : >empty", tmp_path / "source")
    wait_for_exactly(bucket, {"model": DATA, "empty": b""})


@pytest.mark.parametrize("library", ["numpy", *(pytest.param(name, marks=full) for name in ["torch", "safetensors"])])
def test_libraries_do_not_wait_for_the_store(cluster, bucket, proxy, start_mount, start_process, library):
    python = sys.executable if library == "numpy" else tools.training()
    # The first array exceeds the limit, and `numpy.savez` then goes back to its header.
    writer = start_process(start_mount(cluster, options=SMALL_STREAM_LIMIT), python)
    writer.load(str(tools.HERE / "checkpoints.py"))
    with proxy.hold(("UploadPart", "PutObject")):
        writer.save_checkpoint(library, "tmp.npz")
        writer.rename("tmp.npz", "model")
    assert writer.is_intact(library, "model")
    wait_for_exactly(bucket, {"model": writer.read_file("model")})


@full
@pytest.mark.parametrize("victim", ["daemon", "worker", "master"])
def test_a_checkpoint_survives_kills_during_its_write_and_its_upload(
    group, mount_group, bucket, proxy, start_process, victim
):
    def kill_and_restart():
        if victim == "daemon":
            mount.replace_daemon()
        elif victim == "worker":
            group.processes["worker"].close()
            group.start_worker("worker", *group.worker_ports)
        else:
            group.kill(leader := group.leader())
            group.start_master(leader)

    group.run("ns", "create", "data", f"s3://{bucket.name}/", *store_flags(proxy.endpoint), *ASYNC)
    mount = mount_group()
    writer = start_process(mount)
    with proxy.hold("UploadPart") as parts:
        writer.write_file("data/tmp", DATA)
        parts.wait(2)
        writer.rename("data/tmp", "data/model")
        kill_and_restart()
    wait_for_exactly(bucket, {"model": DATA})

    # Uploads are not held here, because a mount writes through just after its only worker has failed.
    file = writer.create("data/tmp", REWRITE, DATA[: 7 * MIB])
    kill_and_restart()
    writer.write_all(file, DATA[7 * MIB :])
    writer.close(file)
    writer.rename("data/tmp", "data/next")
    wait_for_exactly(bucket, {"model": DATA, "next": DATA})
    assert sorted(writer.listdir("data")) == ["model", "next"]


@full
def test_a_part_that_is_refused_in_the_background_fails_the_writer(
    start_cluster, bucket, proxy, start_mount, start_process
):
    writer = start_process(start_mount(start_cluster(), options=SMALL_STREAM_LIMIT))
    with proxy.hold("UploadPart", times=1) as part:
        file = writer.create("model", REWRITE, DATA + DATA[: 2 * MIB])
        # The upload runs while the file is still open.
        part.wait()
        proxy.refuse("UploadPart")
    with fails(errno.EACCES, errno.EIO):
        writer.close(file)
    wait_for_exactly(bucket, {})
