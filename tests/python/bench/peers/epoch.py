"""A training job's data loaders: processes that read a warm data set through a mount in a shuffled order."""

import functools
import multiprocessing
import random
import zlib
from collections.abc import Callable

from bench.driver import content
from bench.fuse import LOADERS, load_files
from bench.harness import Run, timed
from bench.peers.results import Sample
from bench.peers.system import Client
from bench.peers.workloads import Files, Sampler, calibrated, warm_data_set


def prepare(files: Files, run: Run, _clients: list[Client]) -> Callable[[Client], Sampler]:
    pool = run.cleanup.enter_context(multiprocessing.get_context("spawn").Pool(LOADERS))
    loaders = [process.pid for process in multiprocessing.active_children() if process.pid]

    def sampler(client: Client) -> Sampler:
        assert client.mount
        data_set, rng = files.scaled(client.system.run), random.Random(0)
        directory = client.mount / warm_data_set(client, data_set).removeprefix("/")
        order = [(str(n), zlib.crc32(content(n, data_set.length))) for n in range(data_set.count)]

        def epoch() -> None:
            rng.shuffle(order)
            pool.map(functools.partial(load_files, directory), [order[n::LOADERS] for n in range(LOADERS)], 1)

        def batch(epochs: int) -> Sample:
            return client.measure(lambda: sum(timed(epoch)[0] for _ in range(epochs)), epochs, loaders)

        epoch()  # Waits for the loaders to start.
        return calibrated(client, batch, 1)

    return sampler
