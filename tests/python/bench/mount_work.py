"""The files and programs that the parts `mounts` and `networks` run on a mounted bucket."""

import contextlib
import random
import subprocess
from pathlib import Path

from bench import harness
from bench.driver import MIB
from bench.harness import Run

SMALL_FILE_BYTES = 32 << 10
EPOCH_FILES = 1200
EPOCH_DIRECTORIES = 24
EPOCH_PROCESSES = 4


def execute(*command: str | Path) -> None:
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


def local_file(run: Run, mebibytes: int) -> Path:
    """Creates a file in which every MiB differs."""
    path = run.directory / "source"
    block = random.Random(0).randbytes(MIB - 8)
    with open(path, "wb") as file:
        file.writelines(number.to_bytes(8, "big") + block for number in range(mebibytes))
    return path


def put_small_files(run: Run, keys: list[str]) -> dict[str, bytes]:
    files = {key: random.Random(key).randbytes(SMALL_FILE_BYTES) for key in keys}
    run.bucket.put_many(files)
    return files


def verify_and_delete(run: Run, key: str, source: Path) -> None:
    body = run.bucket.client.get_object(Bucket=run.bucket.name, Key=key)["Body"]
    with open(source, "rb") as file:
        assert all(chunk == file.read(len(chunk)) for chunk in body.iter_chunks(MIB)), f"{key} has other bytes"
        assert not file.read(1), f"{key} is too short"
    run.bucket.delete(key)


def epoch_keys(run: Run) -> list[str]:
    """Returns the keys of an epoch, in shuffled order."""
    keys = [f"set/{number % EPOCH_DIRECTORIES}/{number}" for number in range(run.scaled(EPOCH_FILES))]
    random.Random(0).shuffle(keys)
    return keys


def epoch(root: Path, keys: list[str]) -> list[str]:
    """Reads the files in several processes, and returns a line with the checksum, size and key of each."""
    paths = [str(root / key) for key in keys]
    commands = [["cksum", *paths[first::EPOCH_PROCESSES]] for first in range(min(EPOCH_PROCESSES, len(paths)))]
    with contextlib.ExitStack() as cleanup:
        readers = [cleanup.enter_context(harness.child(command, subprocess.PIPE)) for command in commands]
        output = "".join(reader.communicate()[0] for reader in readers)
        assert all(reader.returncode == 0 for reader in readers), "a reader failed"
    return output.replace(f"{root}/", "").splitlines()
