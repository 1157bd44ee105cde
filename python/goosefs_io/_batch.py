"""Groups reads into few native calls. Each result is data or an exception, in the order of the requests."""

import errno
import sys
from collections.abc import Callable, Iterable, Sequence
from typing import Literal, NamedTuple

from ._cluster import Cluster
from ._links import Resolver, may_be_link

OnError = Literal["raise", "return", "omit"]
# A call holds its data twice, and copies it with the GIL.
FILES_PER_CALL = 256
REOPENS_MAX = 8


class Request(NamedTuple):
    cluster: Cluster
    path: str
    start: int | None = None
    end: int | None = None


def read(requests: Sequence[Request], on_error: OnError) -> list[bytes | OSError]:
    results = _read_unresolved(requests, on_error)
    resolvers: dict[Cluster, Resolver] = {}
    redirected: dict[int, Request] = {}
    for index, request in enumerate(requests):
        if may_be_link(results[index]):
            resolver = resolvers.setdefault(request.cluster, Resolver(request.cluster.session()))
            try:
                if (path := resolver.resolve(request.path)) != request.path:
                    redirected[index] = request._replace(path=path)
            except ConnectionError:
                raise
            except OSError as error:
                results[index] = error
    for index, result in zip(redirected, _read_unresolved(list(redirected.values()), on_error), strict=True):
        results[index] = result
    if on_error == "raise" and (errors := [result for result in results if isinstance(result, OSError)]):
        raise errors[0]
    return results


def _read_unresolved(requests: Sequence[Request], on_error: OnError) -> list[bytes | OSError]:
    """Reads without following symbolic links. An error that a link may have caused is returned, never raised."""
    results: list[bytes | OSError] = [b""] * len(requests)
    clusters: dict[Cluster, dict[str, list[int]]] = {}
    for index, request in enumerate(requests):
        clusters.setdefault(request.cluster, {}).setdefault(request.path, []).append(index)
    for cluster, indexes_by_path in clusters.items():
        files = list(indexes_by_path.values())
        for first in range(0, len(files), FILES_PER_CALL):
            for index, result in _read_files(cluster, requests, files[first : first + FILES_PER_CALL]):
                if on_error == "raise" and isinstance(result, OSError) and not may_be_link(result):
                    raise result
                results[index] = result
    return results


def _read_files(
    cluster: Cluster, requests: Sequence[Request], files: list[list[int]]
) -> Iterable[tuple[int, bytes | OSError]]:
    """Takes the indexes of each file's requests, and yields each index with its result."""
    session = cluster.session()
    paths = [requests[indexes[0]].path for indexes in files]
    slices = [[_bounds(requests[index]) for index in indexes] for indexes in files]
    results: Sequence[bytes | list[bytes] | OSError]
    if all(bounds == (0, sys.maxsize) for file in slices for bounds in file):
        results = _reopening(session.read_files, paths)
    else:
        results = _reopening(session.read_slices, list(zip(paths, slices, strict=True)))
    for indexes, result in zip(files, results, strict=True):
        for position, index in enumerate(indexes):
            yield index, result[position] if isinstance(result, list) else result


def _bounds(request: Request) -> tuple[int, int]:
    return request.start or 0, sys.maxsize if request.end is None else request.end


def _reopening[T, R](call: Callable[[list[T]], list[R]], files: list[T]) -> list[R]:
    """Repeats the call for files that were replaced during it, which opens their current versions."""
    results = call(files)
    for _ in range(REOPENS_MAX):
        replaced = [index for index, result in enumerate(results) if _is_stale(result)]
        if not replaced:
            break
        for index, result in zip(replaced, call([files[index] for index in replaced]), strict=True):
            results[index] = result
    return results


def _is_stale(result: object) -> bool:
    return isinstance(result, OSError) and result.errno == errno.ESTALE
