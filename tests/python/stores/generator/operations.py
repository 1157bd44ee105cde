"""The everyday operations. Each has a directory of its own, so that its objects and requests can be told apart."""

import dataclasses
import functools
import random
import zlib
from collections.abc import Callable
from typing import Any

from stores.generator.clients import Client
from stores.generator.scale import MIB, Scale

HOME = "home/alice/"
# Arguments of boto3, of which each existing object gets a random choice. MinIO's CopyObject drops Expires.
PROPERTIES = {
    "CacheControl": "max-age=60",
    "ContentDisposition": "inline",
    "ContentEncoding": "br",
    "ContentLanguage": "de",
    "ContentType": "text/csv",
    "Metadata": {"origin": "camera 7"},
    "StorageClass": "REDUCED_REDUNDANCY",
}
TAGS = "state=raw&team=a%20b"
# None has an extension, from which a mount would guess a content type.
NAMES = ["plain", "two words", "a+b", "50%25", "x&y=z", "größe"]


@dataclasses.dataclass(frozen=True)
class Stored:
    data: bytes
    properties: dict[str, Any]


@dataclasses.dataclass(frozen=True)
class Operation:
    name: str
    # The objects that exist beforehand, by key.
    objects: dict[str, Stored]
    # Returns whatever the client has read.
    run: Callable[[Client], object]
    changes_store: bool = True

    @property
    def directory(self) -> str:
        return f"{HOME}{self.name}/"


def directory_of(key: str) -> str:
    return key.removeprefix(HOME).partition("/")[0]


def digest(data: bytes) -> str:
    return f"{len(data)} bytes with CRC {zlib.crc32(data):08x}"


class Maker:
    """Draws the names, sizes, content and properties for one operation."""

    def __init__(self, seed: int, name: str, has_tags: bool) -> None:
        self.rng = random.Random(f"{seed} {name}")
        self.name = name
        self.directory = f"{HOME}{name}"
        self.key = f"{self.directory}/{self.rng.choice(NAMES)}"
        self._has_tags = has_tags

    def small(self) -> int:
        return self.rng.choice([1, 100, 300_000, MIB + 1])

    def data(self, size: int) -> bytes:
        # The period is a prime, so that a misplaced part or range has other bytes.
        period = self.rng.randbytes(min(size, 65_537))
        return (period * (size // len(period) + 1))[:size]

    def stored(self, size: int, is_tagged: bool | None = None) -> Stored:
        properties = {name: value for name, value in PROPERTIES.items() if self.rng.random() < 0.5}
        if is_tagged is None:
            is_tagged = self.rng.random() < 0.5
        if is_tagged and self._has_tags:
            properties["Tagging"] = TAGS
        return Stored(self.data(size), properties)

    def tree(self, count: int) -> dict[str, Stored]:
        directories = [f"{self.directory}/tree", f"{self.directory}/tree/sub"]
        keys = [f"{directories[index % 2]}/{self.rng.choice(NAMES)} {index}" for index in range(count)]
        return {key: self.stored(100) for key in keys}


def create(make: Maker, size: int) -> Operation:
    data = make.data(size)
    return Operation(
        make.name, {f"{make.directory}/other": make.stored(1)}, lambda client: client.write(make.key, data)
    )


def overwrite(make: Maker, size: int) -> Operation:
    data = make.data(size)
    return Operation(make.name, {make.key: make.stored(make.small())}, lambda client: client.write(make.key, data))


def read(make: Maker, size: int) -> Operation:
    objects = {make.key: make.stored(size)}
    return Operation(make.name, objects, lambda client: digest(client.read(make.key)), changes_store=False)


def read_range(make: Maker, size: int) -> Operation:
    start = make.rng.randrange(size)
    length = make.rng.choice([1, 5000, 100_000])

    def run(client: Client) -> str:
        return digest(client.read_range(make.key, start, length))

    return Operation(make.name, {make.key: make.stored(size)}, run, changes_store=False)


def list_directory(make: Maker, count: int) -> Operation:
    keys = [f"{make.directory}/{make.rng.choice(NAMES)} {index}" for index in range(count)]
    keys += [f"{make.directory}/{name}/file" for name in make.rng.sample(NAMES, 2)]
    objects = {key: Stored(bytes(make.rng.randrange(3)), {}) for key in keys}
    return Operation(make.name, objects, lambda client: client.list(make.directory), changes_store=False)


def append(make: Maker, size: int) -> Operation:
    stored = make.stored(size)
    data = make.data(make.rng.choice([make.small(), size // 3 + 1]))
    return Operation(make.name, {make.key: stored}, lambda client: client.append(make.key, data, stored.properties))


def rename(make: Maker, size: int, is_tagged: bool | None = None) -> Operation:
    stored = make.stored(size, is_tagged)
    target = f"{make.key} renamed"
    objects = {make.key: stored}
    if make.rng.random() < 0.5:
        objects[target] = make.stored(1)
    storage_class = stored.properties.get("StorageClass", "STANDARD")
    return Operation(make.name, objects, lambda client: client.rename(make.key, target, storage_class))


def rename_directory(make: Maker, count: int) -> Operation:
    def run(client: Client) -> None:
        client.rename_directory(f"{make.directory}/tree", f"{make.directory}/renamed")

    return Operation(make.name, make.tree(count), run)


def delete(make: Maker, size: int) -> Operation:
    objects = {make.key: make.stored(size), f"{make.key} kept": make.stored(1)}
    return Operation(make.name, objects, lambda client: client.delete(make.key))


def delete_directory(make: Maker, count: int) -> Operation:
    objects = make.tree(count) | {f"{make.directory}/tree kept": make.stored(1)}
    return Operation(make.name, objects, lambda client: client.delete_directory(f"{make.directory}/tree"))


def operations_of(seed: int, scale: Scale, has_tags: bool) -> list[Operation]:
    """Returns every operation once, in a random order, because a mount learns from the earlier ones."""
    rng = random.Random(seed)
    maker = functools.partial(Maker, seed, has_tags=has_tags)
    small = maker("sizes").small

    def above(size: int) -> int:
        return size + rng.randrange(size // 10)

    operations = [
        create(maker("create-small"), small()),
        create(maker("create-large"), above(scale.large_bytes)),
        overwrite(maker("overwrite-small"), small()),
        overwrite(maker("overwrite-large"), above(scale.large_bytes)),
        read(maker("read-small"), small()),
        read(maker("read-large"), above(scale.large_bytes)),
        read_range(maker("read-range"), above(scale.large_bytes // 3)),
        list_directory(maker("list"), scale.listed_files),
        append(maker("append-small"), small()),
        append(maker("append-large"), above(scale.large_bytes)),
        rename(maker("rename-small"), small()),
        # A copy in parts asks for the tags in either case, and the answers differ in their quirks.
        rename(maker("rename-large"), above(scale.renamed_bytes), is_tagged=False),
        rename(maker("rename-large-tagged"), above(scale.renamed_bytes), is_tagged=True),
        rename_directory(maker("rename-directory"), scale.tree_files),
        delete(maker("delete"), small()),
        delete_directory(maker("delete-directory"), scale.tree_files),
    ]
    rng.shuffle(operations)
    return operations
