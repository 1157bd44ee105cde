"""DLIO's ResNet-50 and U-Net3D on warm data: our mount beside a local disk, JuiceFS on Redis and rclone.

DLIO, the engine of MLPerf Storage, runs a real data loader and emulates the accelerator by sleeping for each step.
Utilisation is the share of the time spent in those steps. A second run without them gives the loader's peak rate.

The workloads are DLIO's H100 definitions with their formats, batch sizes and reader threads, and without checkpoints.
They are scaled for two cores to about 0.75 GB of data and a demand of 0.4 GB/s, which is one H100 running ResNet-50 per
core. The scale was fixed before the first measurement. The data fits in the page cache, which MLPerf's rules forbid,
so the figures are not MLPerf results. The mounts have the options of the `peers` benchmark; ours are the defaults.
"""

import concurrent.futures
import dataclasses
import functools
import json
import os
import signal
import statistics
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

from bench import daemon
from bench.harness import Figure, Run, main
from bench.peers.comparison import alternate_peers, excusing_peers, isolate_network, start_system
from bench.peers.results import OURS, label
from bench.peers.system import System, Work, new_path
from bench.peers.systems.goosefs import GooseFs
from bench.peers.systems.juicefs import JuiceFsOnRedis
from bench.peers.systems.rclone import Rclone
from fuse.mount import why_unavailable
from stores.s3 import clean_environment

PYTHON = "GOOSEFS_TEST_DLIO_PYTHON"
SYSTEMS: list[type[System]] = [GooseFs, JuiceFsOnRedis, Rclone]
LOCAL = "local disk"
TARGET = 0.95
SETUP_THREADS = 4


@dataclasses.dataclass(frozen=True)
class Workload:
    """Changes to one of DLIO's definitions. `counts` and `sizes` are data set settings; --shrink divides sizes."""

    title: str
    definition: str
    modules: list[str]
    # Only the last epoch counts. PyTorch needs one before it, in which its reader processes start.
    epochs: int
    step_seconds: float
    counts: Mapping[str, int]
    sizes: Mapping[str, int]


# Samples have their real size, and the accelerator is twice as fast.
RESNET50 = Workload(
    "ResNet-50",
    "resnet50_h100",
    ["framework.tf_framework", "data_loader.tf_data_loader", "reader.tf_reader"],
    epochs=1,
    step_seconds=0.224 / 2,
    counts={"num_files_train": 8, "num_samples_per_file": 800},
    sizes={"record_length": 114_660},
)
# Samples have 1/32 of their size and steps a quarter of their time, which gives an eighth of an H100's demand.
UNET3D = Workload(
    "U-Net3D",
    "unet3d_h100",
    ["framework.torch_framework", "data_loader.torch_data_loader", "reader.npz_reader"],
    epochs=2,
    step_seconds=0.323 / 4,
    counts={"num_files_train": 168},
    sizes={
        "record_length": 146_600_628 // 32,
        "record_length_stdev": 68_341_808 // 32,
        "record_length_resize": 2_097_152 // 32,
    },
)


@dataclasses.dataclass(frozen=True)
class Score:
    """DLIO's figures for the last epoch. The rates are in samples per second."""

    utilisation_percent: float
    rate: float
    peak_rate: float


class Dlio:
    """Runs one workload through `dlio_runner.py`."""

    def __init__(self, run: Run, workload: Workload) -> None:
        self._workload = workload
        self._data_set = {**workload.counts, **{key: run.scaled(size) for key, size in workload.sizes.items()}}
        self._home = run.directory / "dlio"
        self._home.mkdir()
        # The generator calls this program of NVIDIA DALI, for indexes that only DALI reads.
        (self._home / "tfrecord2idx").symlink_to("/bin/true")
        environment = clean_environment() | {"PATH": f"{self._home}:{os.environ['PATH']}"}
        with open(self._home / "log", "wb") as log:
            self._process = subprocess.Popen(
                [daemon.program(PYTHON), "-I", Path(__file__).with_name("dlio_runner.py"), *workload.modules],
                cwd=self._home,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                start_new_session=True,
            )
        run.cleanup.callback(self._process.wait)
        run.cleanup.callback(os.killpg, self._process.pid, signal.SIGKILL)

    def generate(self) -> Path:
        """Returns a local directory with the training files."""
        self._run("workflow.generate_data=true", "workflow.train=false")
        return (self._home / "data/train").rename(self._home / "generated")

    def score(self, directory: Path) -> Score:
        """Trains on the files in `directory`."""
        link = self._home / "data/train"
        link.unlink(missing_ok=True)
        link.symlink_to(directory)
        (utilisation, rate), (_, peak_rate) = self._train(self._workload.step_seconds), self._train(0)
        return Score(utilisation, rate, peak_rate)

    def _train(self, step_seconds: float) -> tuple[float, float]:
        self._run(f"train.computation_time={step_seconds}", f"train.epochs={self._workload.epochs}")
        metrics = json.loads((self._home / "output/summary.json").read_text())["metric"]
        return metrics["train_au_percentage"][-1], metrics["train_throughput_samples_per_second"][-1]

    def _run(self, *settings: str) -> None:
        shared = [f"dataset.{key}={value}" for key, value in self._data_set.items()]
        shared += ["dataset.data_folder=data", "output.folder=output"]
        shared += ["workflow.checkpoint=false", "checkpoint.model_size=0"]
        arguments = [f"workload={self._workload.definition}", *(f"++workload.{it}" for it in (*shared, *settings))]
        print(json.dumps(arguments), file=self._process.stdin, flush=True)
        assert self._process.stdout
        if (status := self._process.stdout.readline().strip()) != "0":
            log = (self._home / "log").read_text(errors="replace")[-2000:]
            raise RuntimeError(f"DLIO ended with status {status or self._process.wait()}: {log}")


def warm_copy(system: System, source: Path) -> Path:
    """Stores the files of `source`, compares them through the system's mount, and returns their directory there."""
    path, mount = new_path(), system.client(Work.FUSE_READ).mount
    directory, files = Path(f"{mount}{path}"), sorted(source.iterdir())
    with concurrent.futures.ThreadPoolExecutor(SETUP_THREADS) as pool:
        list(pool.map(lambda file: system.put(f"{path}/{file.name}", file.read_bytes()), files))
        system.refresh(path)
        if not all(pool.map(lambda file: (directory / file.name).read_bytes() == file.read_bytes(), files)):
            raise AssertionError(f"{system.name} returned wrong bytes")
    return directory


def measure(workload: Workload, run: Run) -> Iterator[Figure]:
    if cause := why_unavailable() if os.environ.get(PYTHON) else "DLIO is not installed":
        yield Figure(workload.title, f"skipped: {cause}")
        return
    isolate_network(run.cleanup)
    dlio = Dlio(run, workload)
    directories, stores = {LOCAL: dlio.generate()}, {}
    not_run: dict[str, str] = {}
    for kind in SYSTEMS:
        with excusing_peers(kind.name, not_run):
            system = start_system(kind, run)
            directories[kind.name], stores[kind.name] = warm_copy(system, directories[LOCAL]), system.run.remote
    os.sync()
    for store in stores.values():
        store.take_traffic()
    samplers = {name: functools.partial(dlio.score, directory) for name, directory in directories.items()}
    rounds = alternate_peers(samplers, run.rounds, not_run)
    for name, cause in not_run.items():
        yield Figure(f"{workload.title}, {label(name)}", f"not run: {cause}")
    yield from figures(workload.title, {name: median(scores) for name, scores in rounds.items()})
    for name, store in stores.items():
        fetched = f"{store.take_traffic().down_bytes / 1e6:.0f} MB"
        yield Figure(f"{workload.title}, {label(name)}, read from the store while warm", fetched)


def median(scores: list[Score]) -> Score:
    return Score(*map(statistics.median, zip(*map(dataclasses.astuple, scores), strict=True)))


def figures(title: str, scores: Mapping[str, Score]) -> Iterator[Figure]:
    for name, score in scores.items():
        yield Figure(f"{title}, {label(name)}, utilisation", f"{score.utilisation_percent:.1f}%")
        yield Figure(f"{title}, {label(name)}, samples/s", f"{score.rate:,.0f}")
        yield Figure(f"{title}, {label(name)}, peak samples/s", f"{score.peak_rate:,.0f}")
    share = scores[OURS].utilisation_percent / scores[LOCAL].utilisation_percent
    yield Figure(f"{title}, utilisation relative to the local disk", f"{share:.1%}", f"≥ {TARGET:.0%}", share >= TARGET)


if __name__ == "__main__":
    main({"resnet50": functools.partial(measure, RESNET50), "unet3d": functools.partial(measure, UNET3D)})
