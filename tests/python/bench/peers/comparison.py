"""Runs rows against all systems. Each system starts once, and serves every row."""

import contextlib
from collections.abc import Iterable, Iterator

from bench.harness import Run
from bench.peers.results import OURS, Entry, Result, alternate
from bench.peers.rows import Row
from bench.peers.system import Client, System


class Comparison:
    """The constructor finishes all downloads, and starts no server."""

    def __init__(self, classes: Iterable[type[System]]) -> None:
        self._classes = list(classes)
        self._systems: dict[str, System] = {}
        self._unavailable: dict[str, str] = {}
        for system in self._classes:
            with _excusing_peers(system.name, self._unavailable):
                system.install()

    def measure(self, run: Run, row: Row) -> Result:
        able = [system for system in self._classes if row.work in system.caveats]
        for system in able:
            if system.name not in {*self._systems, *self._unavailable}:
                with _excusing_peers(system.name, self._unavailable):
                    self._systems[system.name] = _start(system, run)
        not_run = dict(self._unavailable)
        clients: dict[str, Client] = {}
        for name in (system.name for system in able if system.name in self._systems):
            with _excusing_peers(name, not_run):
                clients[name] = self._systems[name].client(row.work)
        with contextlib.ExitStack() as cleanup:
            samplers = row.prepare(run.branch(cleanup), list(clients.values()))
            samples = alternate(dict(zip(clients, samplers, strict=True)), run.rounds)
        entries = {
            system.name: Entry(samples[system.name], system.caveats[row.work])
            if system.name in samples
            else Entry(not_run=not_run[system.name])
            for system in able
        }
        return Result(row.title, entries, row.cpu_target)


def _start(system: type[System], run: Run) -> System:
    """Stops the servers of a system that fails to start, so that they do not slow the others."""
    cleanup = run.cleanup.enter_context(contextlib.ExitStack())
    try:
        instance = system(run.branch(cleanup))
        instance.start()
    except Exception:
        cleanup.close()
        raise
    return instance


@contextlib.contextmanager
def _excusing_peers(name: str, causes: dict[str, str]) -> Iterator[None]:
    """Records the failure of a peer in `causes`. A failure of GooseFS is an error."""
    try:
        yield
    except Exception as error:
        if name == OURS:
            raise
        causes[name] = " ".join(str(error).split())[-300:]
