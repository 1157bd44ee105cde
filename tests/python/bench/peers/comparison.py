"""Runs rows against all systems. Each system starts once, and serves every row."""

import contextlib
import functools
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping

from bench import network
from bench.harness import Run
from bench.peers.results import OURS, Entry, Result, alternate
from bench.peers.rows import Row
from bench.peers.system import LARGE_CACHE, CacheConfig, Client, System


class Comparison:
    """The constructor finishes all downloads, and starts no server."""

    def __init__(self, classes: Iterable[type[System]]) -> None:
        self._classes = list(classes)
        self._systems: dict[str, System] = {}
        self.unavailable: dict[str, str] = {}
        for system in self._classes:
            with excusing_peers(system.name, self.unavailable):
                system.install()

    def measure(self, run: Run, row: Row) -> Result:
        able = [system for system in self._classes if row.work in system.caveats]
        for system in able:
            if system.name not in {*self._systems, *self.unavailable}:
                with excusing_peers(system.name, self.unavailable):
                    self._systems[system.name] = start_system(system, run)
        not_run = dict(self.unavailable)
        clients: dict[str, Client] = {}
        for name in (system.name for system in able if system.name in self._systems):
            with excusing_peers(name, not_run):
                clients[name] = self._systems[name].client(row.work)
        with contextlib.ExitStack() as cleanup:
            prepare, samplers = row.prepare(run.branch(cleanup), list(clients.values())), {}
            for name, client in clients.items():
                with excusing_peers(name, not_run):
                    samplers[name] = prepare(client)
            samples = alternate_peers(samplers, run.rounds, not_run)
        entries = {
            system.name: Entry(samples[system.name], system.caveats[row.work])
            if system.name in samples
            else Entry(not_run=not_run[system.name])
            for system in able
        }
        return Result(row.title, entries, row.cpu_target)


def alternate_peers[T](
    samplers: Mapping[str, Callable[[], T]], rounds: int, not_run: dict[str, str]
) -> dict[str, list[T]]:
    """Like `alternate`, but a peer that fails drops out, and its cause is added to `not_run`."""
    samples: dict[str, list[T]] = {name: [] for name in samplers}

    def sample(name: str) -> None:
        if name not in not_run:
            with excusing_peers(name, not_run):
                samples[name].append(samplers[name]())

    alternate({name: functools.partial(sample, name) for name in samplers}, rounds)
    return {name: taken for name, taken in samples.items() if name not in not_run}


def isolate_network(cleanup: contextlib.ExitStack) -> None:
    """Gives the systems a network with only loopback, if permitted."""
    try:
        cleanup.enter_context(network.private())
    except OSError as error:
        print(f"  the peers share the host's network: a namespace needs root and ip ({error})", file=sys.stderr)


def start_system(system: type[System], run: Run, cache: CacheConfig = LARGE_CACHE) -> System:
    """Stops the servers of a system that fails to start, so that they do not slow the others."""
    cleanup = run.cleanup.enter_context(contextlib.ExitStack())
    try:
        instance = system(run.branch(cleanup), cache)
        instance.start()
    except Exception:
        cleanup.close()
        raise
    return instance


@contextlib.contextmanager
def excusing_peers(name: str, causes: dict[str, str]) -> Iterator[None]:
    """Records the failure of a peer in `causes`. A failure of GooseFS is an error."""
    try:
        yield
    except Exception as error:
        if name == OURS:
            raise
        causes[name] = " ".join(str(error).split())[-300:] or type(error).__name__
        print(f"  {name} failed: {error}", file=sys.stderr)
