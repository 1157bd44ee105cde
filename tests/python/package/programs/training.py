"""Programs that use PyTorch."""

import contextlib
import pickle
import sys
import tempfile
from unittest import mock

import fsspec
import torch
from goosefs_io.torch import CheckpointReader, CheckpointWriter, IterableDataset, MapDataset
from torch import distributed
from torch.distributed import checkpoint
from torch.utils.data import DataLoader

SAMPLES = list(range(61))


def write_samples(url):
    fs, root = fsspec.url_to_fs(url)
    fs.pipe({f"{root}/{number:02}": bytes([number]) * 1000 for number in SAMPLES})


def decode(path, content):
    number = int(path[-2:])
    assert content == bytes([number]) * 1000
    return number


def epoch(loader):
    return torch.cat(list(loader)).tolist()


def epochs_with_pauses(url, method):
    """Waits for a line of input after the first batch of each data set."""
    write_samples(url)
    for dataset in [MapDataset(url, decode), IterableDataset(url, decode, files_per_read=4)]:
        loader = DataLoader(dataset, batch_size=4, num_workers=2, multiprocessing_context=method, timeout=240)
        batches = iter(loader)
        first = next(batches)
        print("paused")
        sys.stdin.readline()
        assert sorted(epoch([first, *batches])) == SAMPLES
    assert sorted(epoch(loader)) == SAMPLES
    print("done")


def shard_and_batch(url):
    write_samples(url)
    files = pickle.loads(pickle.dumps(MapDataset(f"{url}/*", decode)))
    with mock.patch.object(files.fs, "read_many", wraps=files.fs.read_many) as read_many:
        assert epoch(DataLoader(files, batch_size=32)) == SAMPLES
    assert read_many.call_count == 2

    shards = [IterableDataset(url, decode, shuffle=True, rank=rank, world_size=2, pad=False) for rank in range(2)]
    loaders = [DataLoader(shard, batch_size=4, num_workers=2, persistent_workers=True) for shard in shards]
    orders = []
    for number in [0, 1, 0]:
        for shard in shards:
            shard.set_epoch(number)
        orders.append([sample for loader in loaders for sample in epoch(loader)])
        assert sorted(orders[-1]) == SAMPLES
    assert orders[0] == orders[2] != orders[1]
    assert list(pickle.loads(pickle.dumps(shards[0]))) == list(shards[0])


def save_without_closing(url):
    from torch.utils.tensorboard import SummaryWriter

    fs, root = fsspec.url_to_fs(url)
    torch.save(torch.ones(3), fs.open(f"{root}/model", "wb"))
    with contextlib.suppress(TypeError):
        torch.save([torch.zeros(3), sys.stdin], fs.open(f"{root}/model", "wb"))
    assert torch.load(fs.open(f"{root}/model")).equal(torch.ones(3))
    with SummaryWriter(f"{url}/events") as writer:
        for step in range(10):
            writer.add_scalar("accuracy", 1, step)
    assert fs.cat(*fs.ls(f"{root}/events")).count(b"accuracy") == 10


def two_ranks(url):
    write_samples(f"{url}/samples")
    with tempfile.TemporaryDirectory() as directory:
        torch.multiprocessing.start_processes(one_rank, (url, directory), nprocs=2, start_method="fork")


def one_rank(rank, url, directory):
    distributed.init_process_group("gloo", f"file://{directory}/group", rank=rank, world_size=2)
    assert list(IterableDataset(f"{url}/samples", decode)) == [*SAMPLES, 0][rank::2]
    path = f"{url}/checkpoint"
    for saving, loading in [
        ({"checkpoint_id": path}, {"checkpoint_id": path}),
        ({"storage_writer": CheckpointWriter(path)}, {"storage_reader": CheckpointReader(path)}),
    ]:
        weights = torch.rand(1 << 19) + rank
        checkpoint.save({f"layer{rank}": weights}, **saving)
        loaded = torch.zeros_like(weights)
        checkpoint.load({f"layer{rank}": loaded}, **loading)
        assert loaded.equal(weights)
    distributed.destroy_process_group()
