"""The steps of everyday work, in their order on one mount."""

import dataclasses
import functools
import random
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from bench.driver import MIB
from bench.fuse import drop_pages
from bench.harness import Run
from bench.models import touch_tensors
from bench.mount_work import SMALL_FILE_BYTES, epoch, epoch_keys, execute, local_file, put_small_files

LARGE_MEBIBYTES = 192
TENSOR_BYTES = 4 * MIB
MISSING_NAMES = 100
TREE_FILES = 60
TREE_DIRECTORIES = 12
TREE_FILE_BYTES = 4 << 10
# Every key that a step writes starts with this.
OUTPUT = "out-"
COPIED, SYNCED, MOVED, UPLOADED = (OUTPUT + name for name in ("copied", "synced", "moved", "large"))

FIRST_EPOCH = "first epoch"
SECOND_EPOCH = "second epoch"
EPOCH_WITHOUT_PAGES = "epoch without kernel pages"
RSYNC = "rsync -a"
REMOVE = "rm -r"


@dataclasses.dataclass(frozen=True)
class Change:
    """The objects that the bucket must hold afterwards, among the keys that start with one of `prefixes`."""

    prefixes: list[str]
    objects: Mapping[str, bytes]


@dataclasses.dataclass(frozen=True)
class Step:
    """Only `work` is timed. `verify` gets its result."""

    name: str
    work: Callable[[], Any]
    verify: Callable[[Any], bool] = lambda _: True
    prepare: Callable[[], object] = lambda: None
    change: Change | None = None


class Workload:
    """Creates the local files, and stores the objects that the steps read."""

    def __init__(self, run: Run) -> None:
        self._bucket = run.bucket
        self._keys = epoch_keys(run)
        _write_files(run.directory, put_small_files(run, self._keys))
        self._checksums = epoch(run.directory, self._keys)
        self._missing = [f"set/0/missing-{number}" for number in range(run.scaled(MISSING_NAMES))]

        self._large_file = local_file(run, run.scaled(LARGE_MEBIBYTES))
        self._large = self._large_file.read_bytes()
        for key in ("large", "model"):
            run.bucket.client.upload_file(str(self._large_file), run.bucket.name, key)

        names = [f"{number % run.scaled(TREE_DIRECTORIES)}/{number}" for number in range(run.scaled(TREE_FILES))]
        self._tree = {name: random.Random(name).randbytes(TREE_FILE_BYTES) for name in names}
        self._tree_directory = run.directory / "tree"
        _write_files(self._tree_directory, self._tree)

    def everyday(self, root: Path) -> list[Step]:
        return [*self._listings(root), *self._epochs(root), *self._large_reads(root), *self._changes(root)]

    def removal(self, root: Path) -> list[Step]:
        return [self._copy(root), self._remove(root)]

    def _listings(self, root: Path) -> list[Step]:
        def shows_every_file(output: str) -> bool:
            rows = [line.split() for line in output.splitlines() if line.startswith("-")]
            expected = [[str(SMALL_FILE_BYTES), Path(key).name] for key in self._keys]
            return sorted([row[4], row[-1]] for row in rows) == sorted(expected)

        work = functools.partial(subprocess.check_output, ["ls", "-lR", root / "set"], text=True)
        return [Step(f"{state} ls -lR", work, shows_every_file) for state in ("cold", "warm")]

    def _epochs(self, root: Path) -> list[Step]:
        def step(name: str) -> Step:
            return Step(name, lambda: epoch(root, self._keys), lambda lines: lines == self._checksums)

        def drop_all_pages() -> None:
            for key in self._keys:
                drop_pages(root / key)

        without_pages = dataclasses.replace(step(EPOCH_WITHOUT_PAGES), prepare=drop_all_pages)
        return [step(FIRST_EPOCH), step(SECOND_EPOCH), without_pages]

    def _large_reads(self, root: Path) -> list[Step]:
        def is_model(mapping: Any) -> bool:
            with mapping:
                return bool(mapping[:] == self._large)

        large = root / "large"
        cat = Step("cold cat", lambda: execute("cat", large), lambda _: large.read_bytes() == self._large)
        return [
            cat,
            dataclasses.replace(cat, name="cat without kernel pages", prepare=lambda: drop_pages(large)),
            Step("cold mapped model", lambda: touch_tensors(root / "model", TENSOR_BYTES, 0), is_model),
            Step(
                "missing names, twice",
                lambda: [(root / name).exists() for name in self._missing * 2],
                lambda found: not any(found),
            ),
        ]

    def _changes(self, root: Path) -> list[Step]:
        rsync = functools.partial(execute, "rsync", "-a", f"{self._tree_directory}/", root / SYNCED)
        move = functools.partial(execute, "mv", root / COPIED, root / MOVED)
        upload = functools.partial(execute, "cp", self._large_file, root / UPLOADED)
        return [
            self._copy(root),
            Step(RSYNC, rsync, change=Change([SYNCED], self._tree_at(SYNCED))),
            Step("mv of a directory", move, change=Change([COPIED, MOVED], self._tree_at(MOVED))),
            self._remove(root),
            Step("cp of a large file", upload, change=Change([UPLOADED], {UPLOADED: self._large})),
        ]

    def _copy(self, root: Path) -> Step:
        work = functools.partial(execute, "cp", "-r", self._tree_directory, root / COPIED)
        return Step("cp -r", work, change=Change([COPIED], self._tree_at(COPIED)))

    def _remove(self, root: Path) -> Step:
        """Removes the copied tree under its old name if the system could not move it."""
        found: list[Path] = []

        def find_tree() -> None:
            found.extend(root / name for name in (COPIED, MOVED) if self._bucket.contents(name) == self._tree_at(name))
            assert found, "an earlier step left no complete tree"

        return Step(REMOVE, lambda: execute("rm", "-r", *found), prepare=find_tree, change=Change([COPIED, MOVED], {}))

    def _tree_at(self, directory: str) -> dict[str, bytes]:
        return {f"{directory}/{name}": data for name, data in self._tree.items()}


def _write_files(directory: Path, files: Mapping[str, bytes]) -> None:
    for name, data in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(data)
