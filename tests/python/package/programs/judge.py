"""Applies the same random calls to s3fs, the local file system, gfs:// and accelerated s3fs, and compares them."""

import contextlib
import csv
import gc
import gzip
import io
import random
import reprlib
import sys
import tempfile
import warnings
from pathlib import Path

import fsspec
import goosefs_io
from fsspec.implementations.local import LocalFileSystem

# The intended differences between gfs:// and s3fs, in the words of the manual. `adapt` applies them to the judges.
DIFFERENCES = [
    "An exception discards a file, except for flushed appends.",
    "A file that is never closed replaces no other file.",
    "`rm` reports a missing name, after it has removed the others.",
    "Directories are real: one can be empty, and no file can have its name.",
]
DIRECTORIES = ["a", "a/b", "c"]
FILES = [f"{directory}/{name}" for directory in DIRECTORIES for name in ["1.csv", "2.csv", "ü 3"]]


def closed(opener, data):
    file = opener()
    file.write(data)
    file.close()


def block(opener, data):
    with opener() as file:
        file.write(data)


def exited(opener, data):
    with contextlib.suppress(SystemExit), opener() as file:
        file.write(data)
        sys.exit(0)


def wrapped(opener, data):
    with opener() as file:
        csv.writer(io.TextIOWrapper(file)).writerow([data.hex()])


def failed(opener, data):
    with contextlib.suppress(KeyError), opener() as file:
        file.write(data)
        raise KeyError


def flushed(opener, data):
    with contextlib.suppress(KeyboardInterrupt), opener() as file:
        file.write(data)
        file.flush()
        raise KeyboardInterrupt


def dropped(opener, data):
    opener().write(data)


def compressed(opener, data):
    with gzip.GzipFile("", "wb", fileobj=opener(), mtime=0) as file:
        file.write(data)


def suspended(opener, data):
    def generate():
        with opener() as file:
            yield file.write(data)

    next(generate())


UNCLOSED = [dropped, compressed, suspended]
ENDINGS = [closed, block, exited, wrapped, failed, flushed, *UNCLOSED]


class LocalFiles(LocalFileSystem):
    def mv(self, source, target):
        """Unlike the inherited method, expands patterns."""
        self.copy(source, target)
        self.rm(self.expand_path(source))


class Subject:
    """A tree in one file system. Its methods take and return relative names."""

    def __init__(self, fs, root):
        self.fs = fs
        self.root = root

    def at(self, name):
        return f"{self.root}/{name}"

    def relative(self, path):
        return path.removeprefix(self.at(""))

    def write(self, name, mode, ending, data):
        ending(lambda: self.fs.open(self.at(name), mode), data)
        gc.collect()

    def read(self, name, offset):
        with self.fs.open(self.at(name)) as file:
            return [file.readline(), file.seek(offset), file.read(5), file.read()]

    def cat_file(self, name, start, end):
        return self.fs.cat_file(self.at(name), start=start, end=end)

    def cat(self, pattern):
        return {self.relative(path): data for path, data in self.fs.cat(self.at(pattern)).items()}

    def look_up(self, method, name):
        return getattr(self.fs, method)(self.at(name))

    def names(self, method, name):
        return sorted(map(self.relative, getattr(self.fs, method)(self.at(name))))

    def transfer(self, method, source, target):
        getattr(self.fs, method)(self.at(source), self.at(target))

    def copy_tree(self, source, target):
        self.fs.copy(self.at(source), self.at(target), recursive=True)

    def get_and_put(self, source, target):
        with tempfile.TemporaryDirectory() as directory:
            self.fs.get(self.at(source), directory, recursive=True)
            self.fs.put(f"{directory}/", self.at(target), recursive=True)

    def rm(self, names):
        if names:
            self.fs.rm(list(map(self.at, names)), recursive=True)

    def contents(self):
        paths = [path for path in self.fs.find(self.root) if not path.endswith("/")]
        return dict(zip(map(self.relative, paths), self.fs.cat_ranges(paths, None, None), strict=True))

    def apply(self, method, *arguments):
        try:
            return getattr(self, method)(*arguments)
        except OSError as error:
            # MinIO does not say which condition failed, so s3fs cannot translate the refusal of mode x.
            return FileExistsError if "pre-conditions" in str(error) else type(error)


def choose(rng, contents):
    name, other = rng.sample(FILES, 2)
    source, target = rng.sample(["a/b", "c", "new"], 2)
    if rng.random() < 0.45:
        ending = rng.choice(ENDINGS)
        # s3fs checks mode x only at the close, so another ending would hide the error.
        modes = ["wb", "ab", "xb"] if ending in (closed, block) else ["wb", "ab"]
        return "write", name, rng.choice(modes), ending, rng.randbytes(rng.choice([9, 700, 70_000]))
    calls = [
        ("read", name, rng.randrange(20)),
        ("cat_file", name, *rng.choice([(None, None), (2, 7), (-3, None), (1, -1), (4, 10**6)])),
        ("cat", f"{source}/*.csv"),
        ("look_up", rng.choice(["exists", "isfile", "isdir", "size"]), name),
        ("names", "find", source),
        ("names", "glob", "**/*.csv"),
        ("transfer", rng.choice(["copy", "mv"]), name, other),
        ("transfer", rng.choice(["copy", "mv"]), f"{source}/*.csv", target),
        ("rm", [name, other]),
    ]
    # Only a directory with files exists in every file system.
    if any(path.startswith(f"{source}/") for path in contents):
        calls += [(method, f"{source}/", f"{target}/") for method in ["copy_tree", "get_and_put"]]
        calls += [("names", "ls", source), ("rm", [source])]
    return rng.choice(calls)


def adapt(call, contents):
    """Returns the call that has the same effect on a judge as `call` has on gfs://."""
    match call:
        case "write", _, mode, ending, _ if ending is failed or (ending is flushed and mode != "ab"):
            return "rm", []
        case "write", name, "wb", ending, data if ending in UNCLOSED and name in contents:
            return "write", str(Path(name).with_name(f".{Path(name).name}.unclosed")), "wb", ending, data
        case "rm", names:
            return "rm", [name for name in names if name in contents or name not in FILES]
    return call


def compare(bucket, directory, seed, steps):
    warnings.simplefilter("ignore", goosefs_io.DiscardedFileWarning)
    plain = fsspec.filesystem("s3", use_listings_cache=False)
    goosefs_io.accelerate()
    judge = Subject(plain, f"{bucket}/judge")
    local = Subject(LocalFiles(auto_mkdir=True), directory)
    accelerated = Subject(fsspec.filesystem("s3", use_listings_cache=False), f"{bucket}/accelerated")
    ours = Subject(fsspec.filesystem("gfs"), "/data/ours")
    rng = random.Random(int(seed))
    contents = {}
    gc.freeze()
    for step in range(int(steps)):
        call = choose(rng, contents)
        where = f"seed {seed}, step {step}: {call[:4]}"
        adapted = adapt(call, contents)
        expected = judge.apply(*adapted)
        results = [accelerated.apply(*adapted), local.apply(*adapted), ours.apply(*call)]
        ours_expected = FileNotFoundError if call[0] == "rm" and call != adapted else expected
        assert results == [expected, expected, ours_expected], f"{where}: {reprlib.repr([expected, *results])}"
        contents = local.contents()
        assert ours.contents() == contents, where
        if step % 20 == 19:
            for root in [judge.root, accelerated.root, f"{bucket}/ours"]:
                assert Subject(plain, root).contents() == contents, f"{root}, {where}"
    assert goosefs_io.read_statistics().cache_bytes > 0
