"""A frozen program that uses `goosefs_io.torch` of release 0.4.0."""

import torch
from goosefs_io import GooseFileSystem
from goosefs_io.torch import CheckpointReader, CheckpointWriter, IterableDataset, MapDataset
from torch.distributed import checkpoint


def number(path, content):
    return int(content)


def train(url):
    fs = GooseFileSystem()
    samples = f"{url}/samples"
    fs.pipe({f"{samples}/{index}": b"%d" % index for index in range(5)})

    files = MapDataset(source=samples, transform=number, fs=fs)
    assert (len(files), files[3], files.fs, files.transform) == (5, 3, fs, number)
    assert MapDataset(files.paths[1:])[0] == b"1"

    padded = IterableDataset(f"{samples}/*", number, rank=1, world_size=2)
    assert (list(padded), len(padded), len(padded.files)) == ([1, 3, 0], 3, 5)
    assert list(IterableDataset(samples, rank=1, world_size=2, pad=False)) == [b"1", b"3"]

    # A job that resumes after an upgrade relies on the order for its seed and epoch.
    shuffled = IterableDataset(source=samples, transform=number, fs=fs, files_per_read=2, shuffle=True, seed=7)
    shuffled.set_epoch(epoch=3)
    assert list(shuffled) == [4, 1, 3, 0, 2]

    options = {"path": f"{url}/checkpoint", "settings": {"goosefs.user.master.polling.timeout": "2min"}}
    state = {"weights": torch.zeros(3)}
    checkpoint.save({"weights": torch.ones(3)}, storage_writer=CheckpointWriter(**options))
    checkpoint.load(state, storage_reader=CheckpointReader(**options))
    assert state["weights"].tolist() == [1, 1, 1]
    print("done")
