"""Finds out from the call stack who iterates over a data set. PyTorch tells it neither the loader nor the framework."""

from dataclasses import dataclass
from typing import NamedTuple

from torch import distributed
from torch.utils import data

from ._circumstances import frames

LIGHTNING = ("lightning.", "lightning_fabric.", "pytorch_lightning.")
METHODS = ("__iter__", "__len__", "total_dataset_length")


class Shard(NamedTuple):
    rank: int
    world_size: int


@dataclass
class Consumer:
    """A forked loader worker still has the frames of its parent. A spawned one gets this value by pickle."""

    group: Shard | None
    has_loader: bool = False
    batch_size: int = 1
    is_lightning: bool = False
    # Whether Accelerate or Transformers divides the samples among ranks.
    divides_samples: bool = False
    # The class of a loader or data set that might do so too.
    unknown_wrapper: str | None = None


def process_group() -> Shard | None:
    if distributed.is_available() and distributed.is_initialized():
        return Shard(distributed.get_rank(), distributed.get_world_size())
    return None


def find_consumer(dataset: object) -> Consumer:
    consumer = Consumer(process_group())
    wrappers = []
    for frame in frames():
        consumer.is_lightning |= str(frame.f_globals.get("__name__")).startswith(LIGHTNING)
        owner = frame.f_locals.get("self") if frame.f_code.co_name in METHODS else None
        if isinstance(owner, data.DataLoader):
            wrappers += [owner, owner.dataset]
            consumer.has_loader = True
            consumer.batch_size = owner.batch_size or 1
        elif isinstance(owner, data.IterableDataset):
            wrappers.append(owner)
    for wrapper in wrappers:
        kind = type(wrapper)
        is_hugging_face = kind.__module__.startswith(("accelerate.", "transformers."))
        if is_hugging_face and kind.__name__ == "DataLoaderDispatcher":
            consumer.divides_samples |= wrapper.state.num_processes > 1
        elif is_hugging_face and kind.__name__ == "IterableDatasetShard":
            consumer.divides_samples |= wrapper.num_processes > 1
            parts = 1 if getattr(wrapper, "split_batches", False) else wrapper.num_processes
            consumer.batch_size = wrapper.batch_size * parts
        elif wrapper is not dataset and kind not in (data.DataLoader, data.ChainDataset):
            consumer.unknown_wrapper = f"{kind.__module__}.{kind.__name__}"
    return consumer
