"""Files and batches, compared with the same operations on bytes."""

import array
import asyncio
import io
import itertools
import pickle
import random
import re

import pytest
from goosefs_io import GooseFileSystem
from goosefs_io.aio import AsyncFileSystem

from conftest import get

MIB = 1 << 20


def test_a_file_behaves_like_bytes_in_memory(fs, root):
    rng = random.Random(1)
    content = rng.randbytes(10 * MIB + 4)
    fs.pipe(f"{root}/file", content)
    model = io.BytesIO(content)
    with fs.open(f"{root}/file") as file:
        assert b"".join(iter(lambda: file.read(100_000), b"")) == model.read()
        for _ in range(60):
            offset = rng.choice([rng.randrange(len(content)), 4 * MIB - 3, len(content) - 9, len(content) + 9])
            assert file.seek(offset) == model.seek(offset)
            for method in rng.choices(["read", "readline", "read1"], k=3):
                size = rng.choice([0, 1, 700, 65_535, 65_536, 300_000])
                assert getattr(file, method)(size) == getattr(model, method)(size)
                assert file.tell() == model.tell()
        for length in [0, 8, MIB, 9 * MIB, 11 * MIB]:
            target = array.array("I", bytes(length))
            file.seek(4)
            assert file.readinto(target) == min(length, 10 * MIB)
            assert target.tobytes() == content[4 : 4 + length].ljust(length, b"\0")
        with pytest.raises(TypeError):
            file.readinto(bytes(MIB))
    with pytest.raises(ValueError, match="closed"):
        file.read(1)


@pytest.mark.parametrize("is_enabled", [False, True])
def test_a_local_block_is_read_by_short_circuit_unless_that_is_disabled(own_local, is_enabled):
    fs = GooseFileSystem(own_local.address, {"goosefs.user.short.circuit.enabled": is_enabled})
    content = random.randbytes(9 * MIB)
    fs.pipe("/file", content)
    assert fs.cat("/file") == content
    metrics = get(own_local.ports["worker_web"], "/metrics/prometheus")
    [leases] = re.findall(r"^goosefs_worker_lent_blocks_total (\d+)$", metrics, re.M)
    assert (int(leases) > 0) == is_enabled


def test_batches_keep_their_order_and_report_each_error(fs, root, monkeypatch):
    monkeypatch.setattr("goosefs_io._batch.FILES_PER_CALL", 2)
    files = {f"{root}/{size}": random.randbytes(size) for size in [300_000, 0, 7]}
    fs.pipe(files)
    missing = f"{root}/missing"
    assert fs.read_many([*files, *files]) == [*files.values()] * 2
    assert fs.cat(f"{root}/*") == fs.cat([missing, f"{root}/\0", *files], on_error="omit") == files
    assert fs.cat([]) == {}
    assert isinstance(fs.cat([missing], on_error="return")[missing], FileNotFoundError)
    with pytest.raises(FileNotFoundError):
        fs.cat([*files, missing])

    offsets = [None, 0, 5, -2, MIB, -MIB]
    ranges = [(path, start, end) for start, end, path in itertools.product(offsets, offsets, files)]
    *parts, error = fs.cat_ranges(*zip(*ranges, (missing, 0, 1), strict=True))
    assert parts == [files[path][start:end] for path, start, end in ranges]
    assert isinstance(error, FileNotFoundError)


def test_a_pickled_file_keeps_its_version_and_position(fs, root):
    fs.pipe(f"{root}/file", b"first\nsecond\n")
    with fs.open(f"{root}/file") as file:
        assert next(file) == b"first\n"
        pickled = pickle.dumps((fs, file))
    fs.pipe(f"{root}/file", b"replaced")
    restored_fs, restored_file = pickle.loads(pickled)
    assert list(restored_file) == [b"second\n"]
    assert restored_fs.cat(f"{root}/file") == b"replaced"


def test_asyncio_reads_and_writes(local, root):
    async def main(fs):
        await asyncio.gather(*(fs.pipe_file(f"{root}/{name}", name.encode()) for name in "ab"))
        async with fs.open(f"{root}/b", "ab") as file:
            await file.write(b"c")
        with pytest.raises(KeyError):
            async with fs.open(f"{root}/a", "wb") as file:
                await file.write(b"partial")
                raise KeyError
        async with fs.open(f"{root}/b") as file:
            await file.seek(1)
            assert await file.read() == b"c"
        return await fs.read_many(await fs.ls(root))

    assert asyncio.run(main(pickle.loads(pickle.dumps(AsyncFileSystem(local.address))))) == [b"a", b"bc"]
