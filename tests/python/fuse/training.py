"""Calls into machine learning libraries, for a `Process` that runs the interpreter of `tools.training`.

Each function imports its own libraries, because the imports take seconds.
"""

import functools
import os
import time
from pathlib import Path

MIB = 1 << 20
opened = {}


def count_with_filelock(times):
    import filelock

    for _ in range(times):
        with filelock.FileLock("counter.lock", timeout=120):
            Path("counter").write_text(str(int(Path("counter").read_text()) + 1))


def import_datasets():
    import datasets

    datasets.disable_progress_bars()


def sum_dataset(path):
    import datasets

    # The name of a lock file contains this path, so it must be the same on each mount.
    rows = datasets.load_dataset("json", data_files=path, cache_dir="cache", split="train")
    return len(rows), sum(rows["n"])


def weights(seed, mebibytes):
    import torch

    generator = torch.Generator().manual_seed(seed)
    return {f"layer{n}": torch.rand(MIB // 4, generator=generator) for n in range(mebibytes)}


def are_equal(found, expected):
    return found.keys() == expected.keys() and all(found[name].equal(expected[name]) for name in expected)


def save_and_load_checkpoints(rank, rendezvous):
    """Saves this rank's shard twice in one place, and returns whether both shards were read back each time."""
    import torch.distributed as distributed
    import torch.distributed.checkpoint as checkpoint

    distributed.init_process_group("gloo", init_method=f"file://{rendezvous}", rank=rank, world_size=2)
    results = []
    for step in range(2):
        shards = [weights(2 * step + owner, 6) for owner in range(2)]
        checkpoint.save({f"rank{rank}": shards[rank]}, checkpoint_id="checkpoint")
        loaded = {f"rank{owner}": weights(99, 6) for owner in range(2)}
        checkpoint.load(loaded, checkpoint_id="checkpoint")
        results.append(all(map(are_equal, loaded.values(), shards)))
        distributed.barrier()
    distributed.destroy_process_group()
    return results


def save_tensors(name, seed):
    import safetensors.torch

    safetensors.torch.save_file(weights(seed, 24), name)


def open_tensors(name):
    import safetensors

    opened["tensors"] = safetensors.safe_open(name, framework="pt")


def open_tensors_match(seed):
    file = opened["tensors"]
    return are_equal({name: file.get_tensor(name) for name in file.keys()}, weights(seed, 24))


def log_with_summary_writer(step):
    from torch.utils.tensorboard import SummaryWriter

    if "writer" not in opened:
        opened["writer"] = SummaryWriter("run")
    opened["writer"].add_scalar("loss", 1 / step, step)
    opened["writer"].flush()


def log_to_open_file(step):
    """Keeps the file open, as TensorFlow does. Without TensorFlow, `SummaryWriter` reopens it for each record."""
    from tensorboard.compat.proto.event_pb2 import Event
    from tensorboard.summary.writer.record_writer import RecordWriter

    if "writer" not in opened:
        os.mkdir("run")
        opened["writer"] = RecordWriter(open("run/events.out.tfevents.1.host", "wb"))
    event = Event(wall_time=time.time(), step=step, summary={"value": [{"tag": "loss", "simple_value": 1 / step}]})
    opened["writer"].write(event.SerializeToString())
    opened["writer"].flush()


@functools.cache
def _accumulator():
    from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

    return EventAccumulator("run")


def logged_steps():
    events = _accumulator().Reload()
    return [event.step for event in events.Scalars("loss")] if events.Tags()["scalars"] else []
