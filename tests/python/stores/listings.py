"""Answers a proxy's list requests in place of the server: from an old snapshot, or for keys that are only computed."""

import bisect
import urllib.parse
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple
from xml.sax.saxutils import escape

from stores.proxy import Proxy, Request
from stores.s3 import Bucket


class Listed(NamedTuple):
    key: str
    size: int = 1
    etag: str = '"9dd4e461268c8034f5c8564e155c67a6"'
    modified: str = "2026-01-01T00:00:00.000Z"


class Computed(Sequence[Listed]):
    """`count` objects, whose keys `key` gives in ascending order."""

    def __init__(self, count: int, key: Callable[[int], str]) -> None:
        self._count, self._key = count, key

    def __len__(self) -> int:
        return self._count

    def __getitem__(self, index: Any) -> Any:
        return Listed(self._key(range(self._count)[index]))


def serve(proxy: Proxy, objects: Sequence[Listed]) -> Any:
    """Lists `objects` until the returned rule is released."""
    return proxy.compute("ListObjects", lambda request: (200, [], render(objects, request).encode()))


def freeze(proxy: Proxy, bucket: Bucket) -> Any:
    """Lets listings lag: they show the bucket as it is now until the returned rule is released."""
    pages = bucket.client.get_paginator("list_objects_v2").paginate(Bucket=bucket.name)
    objects = [entry for page in pages for entry in page.get("Contents", [])]
    return serve(proxy, [Listed(it["Key"], it["Size"], it["ETag"], it["LastModified"].isoformat()) for it in objects])


def render(objects: Sequence[Listed], request: Request) -> str:
    query, parts, last = request.query, [], ""
    after = query.get("continuation-token") or query.get("start-after", "")
    for entry in entries(objects, query.get("prefix", ""), after, "delimiter" in query):
        if len(parts) == int(query.get("max-keys", 1000)):
            parts.append(
                f"<IsTruncated>true</IsTruncated><NextContinuationToken>{escape(last)}</NextContinuationToken>"
            )
            break
        last = entry + chr(0x10FFFD) if isinstance(entry, str) else entry.key
        parts.append(render_entry(entry))
    return f"<ListBucketResult><EncodingType>url</EncodingType>{''.join(parts)}</ListBucketResult>"


def render_entry(entry: Listed | str) -> str:
    if isinstance(entry, str):
        return f"<CommonPrefixes><Prefix>{urllib.parse.quote(entry)}</Prefix></CommonPrefixes>"
    return (
        f"<Contents><Key>{urllib.parse.quote(entry.key)}</Key><Size>{entry.size}</Size>"
        f"<ETag>{entry.etag}</ETag><LastModified>{entry.modified}</LastModified></Contents>"
    )


def entries(objects: Sequence[Listed], prefix: str, after: str, has_delimiter: bool) -> Iterator[Listed | str]:
    """Yields objects, and common prefixes as strings."""

    def first_from(key: str) -> int:
        return bisect.bisect_left(objects, key, key=lambda it: it.key)

    index = first_from(max(prefix, after + "\0" if after else ""))
    while index < len(objects) and (entry := objects[index]).key.startswith(prefix):
        name, slash, _ = entry.key.removeprefix(prefix).partition("/")
        if has_delimiter and slash:
            yield f"{prefix}{name}/"
            index = first_from(f"{prefix}{name}0")
        else:
            yield entry
            index += 1
