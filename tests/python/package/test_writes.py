"""Only a finished file is published."""

import gc
import io

import fsspec
import pyarrow
import pyarrow.parquet
import pytest
from goosefs_io import DiscardedFileWarning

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
def test_a_finaliser_discards_and_warns(fs, root, mode, data, compression):
    with pytest.warns(DiscardedFileWarning):
        fs.open(f"{root}/file", f"w{mode}", compression=compression).write(data)
        gc.collect()
    assert fs.ls(root) == []


def test_the_finaliser_of_a_wrapper_does_not_publish(fs, root):
    table = pyarrow.table({"n": [1]})
    with pytest.warns(DiscardedFileWarning) as caught:
        io.BufferedWriter(fs.open(f"{root}/buffered", "wb")).write(b"partial")
        pyarrow.parquet.ParquetWriter(f"{root}/table", table.schema, filesystem=fs).write_table(table)
        gc.collect()
    assert sum(root in str(warning.message) for warning in caught) == 2
    assert fs.ls(root) == []


def test_the_exit_publishes_only_what_an_exit_handler_writes_in_full(fs, root, url):
    scenarios.run("exits.leave_files_open", url)
    assert fs.cat(root, recursive=True) == {f"{root}/report": b"complete"}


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
