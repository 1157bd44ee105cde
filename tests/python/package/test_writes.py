"""However a file ends, neither its data nor the file that it replaces is lost."""

import gc
import gzip
import io
import json
import signal
import subprocess
import sys

import fsspec
import pyarrow
import pyarrow.parquet
import pytest
from goosefs_io import DiscardedFileWarning, GooseFileSystem

from package import scenarios

pytestmark = pytest.mark.filterwarnings("ignore::goosefs_io.DiscardedFileWarning")
MODES = pytest.mark.parametrize(("mode", "data"), [("b", b"new"), ("t", "new")])
COMPRESSIONS = pytest.mark.parametrize("compression", [None, "gzip"])


@MODES
@COMPRESSIONS
def test_only_a_normal_end_of_the_block_publishes(fs, url, mode, data, compression):
    for opener in [fs.open, fsspec.open]:
        fs.pipe(f"{url}/file", b"old")
        with pytest.raises(KeyError), opener(f"{url}/file", f"w{mode}", compression=compression) as file:
            file.write(data)
            file.flush()
            raise KeyError
        assert fs.cat(f"{url}/file") == b"old"
        with opener(f"{url}/file", f"w{mode}", compression=compression) as file:
            file.write(data)
        assert fs.read_text(f"{url}/file", compression=compression) == "new"


@MODES
@COMPRESSIONS
def test_a_finaliser_publishes_but_does_not_replace(fs, root, mode, data, compression):
    def read(name):
        return fs.read_text(f"{root}/{name}", compression=compression)

    def abandon(count, **options):
        fs.open(f"{root}/file", f"w{mode}", compression=compression, **options).write(data * count)

    with pytest.warns(DiscardedFileWarning, match="discarded"):
        abandon(1, on_unclosed="discard")
    assert fs.ls(root) == []
    abandon(1)
    for count in [2, 3]:
        with pytest.warns(DiscardedFileWarning, match=r"\.file\.unclosed"):
            abandon(count)
        assert [read("file"), read(".file.unclosed")] == ["new", "new" * count]
    abandon(4, on_unclosed="publish")
    assert read("file") == "new" * 4


@pytest.mark.shared_cluster
@pytest.mark.parametrize("spool_limit", ["1MB", "256MB"])
def test_an_unclosed_replacement_is_saved_with_the_rights_of_the_file(cluster, bucket, spool_limit):
    fs = GooseFileSystem(cluster.address, {"goosefs.user.file.spool.stream.limit": spool_limit})
    old = b"old" * 500_000
    new = b"new" * 500_000
    fs.open("/data/file", "wb").write(old)
    cluster.cli("fs", "chmod", "640", "/data/file")
    cluster.cli("fs", "setfacl", "-m", "user:ann:r--", "/data/file")
    fs.pipe("/data/.file.unclosed", b"earlier")
    fs.open("/data/file", "wb").write(new)
    assert bucket.contents() == {"file": old, ".file.unclosed": new}
    for path in fs.ls("/data"):
        assert fs.info(path)["mode"] == 0o640
        assert "user:ann:r--" in cluster.cli("fs", "getfacl", path)


@pytest.mark.shared_cluster
def test_an_unclosed_replacement_that_cannot_be_saved_changes_nothing(cluster, bucket, proxy):
    fs = GooseFileSystem(cluster.address, {"goosefs.user.file.spool.quota": "0"})
    old = b"old" * 500_000
    fs.open("/data/file", "wb").write(old)
    fs.open("/data/file", "wb").write(b"saved")
    proxy.clear()
    with pytest.warns(DiscardedFileWarning, match="did not fit into the spool"):
        fs.open("/data/file", "wb").write(b"new" * 500_000)
    assert proxy.requests(("PutObject", "CopyObject")) == []
    with proxy.refuse("PutObject"), pytest.warns(DiscardedFileWarning, match="could not be saved"):
        fs.open("/data/file", "wb").write(b"refused")
    assert bucket.contents() == {"file": old, ".file.unclosed": b"saved"}


@pytest.mark.shared_cluster
def test_an_unclosed_replacement_may_fill_the_disk_of_the_spool_up_to_a_reserve(cluster, bucket, tmp_path):
    on_small_disk = ["unshare", "--mount", "sh", "-ec", 'mount -t tmpfs -o size=16m tmpfs "$0"; exec "$@"', tmp_path]
    if subprocess.run([*on_small_disk, "true"]).returncode:
        pytest.skip("mounting a tmpfs needs root")

    def replace(mebibytes, ending):
        program = [sys.executable, "-B", "-c", "import sys, small_disk; small_disk.replace(*sys.argv[1:])"]
        arguments = [cluster.address, tmp_path, "/data/file", str(mebibytes), ending]
        with scenarios.launch([*on_small_disk, *program, *arguments], {}) as process:
            return json.loads(scenarios.finish(process))

    bucket.put("file", b"old")
    assert replace(13, "unclosed")["warned_at"] == []
    saved = {"file": b"old", ".file.unclosed": b"n" * (13 << 20)}
    assert bucket.contents() == saved

    # The fifteenth mebibyte would leave less than an eighth of the disk.
    lost = replace(18, "unclosed")
    assert lost["warned_at"] == [14] and lost["free_bytes"] == 2 << 20
    assert "will be discarded unless it is closed" in lost["warnings"][0] and "reserve" in lost["warnings"][0]
    assert "could not be saved" in lost["warnings"][1]
    assert bucket.contents() == saved

    assert len(replace(18, "closed")["warnings"]) == 1
    assert bucket.get("file") == b"n" * (18 << 20)


@pytest.mark.shared_cluster
def test_a_quota_that_the_user_has_set_limits_an_unclosed_replacement(cluster, bucket, recwarn):
    fs = GooseFileSystem(cluster.address, {"goosefs.user.file.spool.quota": "2MB"})
    bucket.put("file", b"old")
    data = b"n" * (3 << 20)
    file = fs.open("/data/file", "wb")
    with pytest.warns(DiscardedFileWarning, match="will be discarded .* raise goosefs.user.file.spool.quota"):
        file.write(data)
    file.discard()
    # A new name needs no copy, and neither does a file that is certain to be closed.
    fs.open("/data/new", "wb").write(data)
    with fs.open("/data/file", "wb") as file:
        file.write(data)
    assert not [warning for warning in recwarn if warning.category is DiscardedFileWarning]
    assert bucket.contents() == {"file": data, "new": data}


def test_wrappers_finish_before_an_unclosed_file_is_published(fs, root, url):
    table = pyarrow.table({"n": [1]})
    pyarrow.parquet.ParquetWriter(f"{root}/table", table.schema, filesystem=fs).write_table(table)
    with pyarrow.parquet.ParquetWriter(fs.open(f"{root}/other", "wb"), table.schema) as writer:
        writer.write_table(table)
    with fsspec.open(f"zip://a::{url}/zip", "wb", zip={"mode": "w"}) as member:
        member.write(b"member")
    cycle = [fs.open(f"{root}/cycle", "w")]
    cycle[0].write("buffered")
    cycle.append(cycle)
    del writer, member, cycle
    gc.collect()
    assert pyarrow.parquet.read_table([f"{root}/table", f"{root}/other"], filesystem=fs).num_rows == 2
    assert fs.cat(f"{root}/cycle") == b"buffered"
    with fsspec.open(f"zip://a::{url}/zip") as member:
        assert member.read() == b"member"


def test_control_flow_is_no_failure(fs, root):
    fs.pipe(f"{root}/file", b"old")
    for status, expected in [(1, b"old"), (0, b"new")]:
        with pytest.raises(SystemExit), fs.open(f"{root}/file", "wb") as file:
            io.TextIOWrapper(file).write("new")
            sys.exit(status)
        assert fs.cat(f"{root}/file") == expected
    with pytest.raises(KeyError), gzip.open(fs.open(f"{root}/failed", "wb"), "wt"):
        raise KeyError
    assert fs.ls(root) == [f"{root}/file"]


def test_a_signal_handler_that_exits_cleanly_leaves_the_old_file(fs, root):
    fs.pipe(f"{root}/file", b"old")
    previous = signal.signal(signal.SIGUSR1, lambda *_: sys.exit(0))
    with pytest.raises(SystemExit), fs.open(f"{root}/file", "wb") as file:
        file.write(b"half")
        signal.raise_signal(signal.SIGUSR1)
    signal.signal(signal.SIGUSR1, previous)
    assert fs.read_many([f"{root}/file", f"{root}/.file.unclosed"]) == [b"old", b"half"]


def test_an_interrupted_append_keeps_its_flushed_part(fs, root):
    with pytest.raises(KeyboardInterrupt), fs.open(f"{root}/log", "ab") as file:
        file.write(b"flushed")
        file.flush()
        file.write(bytes(2 << 20))
        raise KeyboardInterrupt
    assert fs.cat(f"{root}/log") == b"flushed"


def test_two_writers_append_to_a_missing_file(fs, root):
    with fs.open(f"{root}/log", "ab") as later, fs.open(f"{root}/log", "ab") as earlier:
        later.write(b"2")
        earlier.write(b"1")
    assert fs.cat(f"{root}/log") == b"12"


def test_the_exit_publishes_open_files_unless_an_exception_caused_it(fs, root, url, any_python):
    with scenarios.start("exits.leave_files_open", url, "failure", python=any_python) as process:
        assert process.wait(scenarios.SECONDS_MAX) == 1
    assert fs.cat(root, recursive=True) == {f"{root}/report": b"complete", f"{root}/log": b"flushed\n"}
    scenarios.run("exits.leave_files_open", url, "success", python=any_python)
    contents = fs.read_many([f"{root}/{name}" for name in ["binary", "text", "registered", "log"]])
    assert contents == [bytes(2 << 20), b"text and more", b"data", b"flushed\n" * 2]
    assert gzip.decompress(fs.cat(f"{root}/compressed")) == b"text"
    assert not fs.exists(f"{root}/unfinished")


def test_an_exception_handler_can_save_files(fs, root):
    earlier = fs.open(f"{root}/earlier", "wb")
    earlier.write(b"kept")
    try:
        raise KeyboardInterrupt
    except KeyboardInterrupt:
        fs.write_text(f"{root}/checkpoint", "saved")
        earlier.commit()
    assert fs.read_many(fs.ls(root)) == [b"saved", b"kept"]


def test_a_transaction_publishes_at_its_end(fs, root):
    with pytest.raises(KeyError), fs.transaction:
        fs.pipe(f"{root}/failed", b"data")
        raise KeyError
    with fs.transaction:
        fs.pipe(f"{root}/done", b"data")
        assert fs.ls(root) == []
    assert fs.cat(root, recursive=True) == {f"{root}/done": b"data"}


def test_appends_create_and_extend_a_file(fs, root):
    for offset in [0, 2]:
        with fs.open(f"{root}/log", "ab") as file:
            assert file.tell() == offset
            file.write(memoryview(b"a-b-")[::2])
    fs.touch(f"{root}/log", truncate=False)
    assert fs.cat(f"{root}/log") == b"abab"


def test_the_loser_of_an_exclusive_create_fails_once(fs, root):
    file = fs.open(f"{root}/lock", "xb")
    file.write(b"loser")
    fs.pipe(f"{root}/lock", b"winner", mode="create")
    with pytest.raises(FileExistsError):
        file.close()
    file.close()
    assert fs.cat(f"{root}/lock") == b"winner"
