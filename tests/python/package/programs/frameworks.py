"""Programs that give an IterableDataset to Accelerate and Lightning."""

import os
import tempfile
import warnings

import accelerate
import lightning
import torch
from goosefs_io.torch import IterableDataset
from torch import distributed
from torch.utils.data import DataLoader
from training import SAMPLES, decode, epoch, write_samples

QUIET = {"logger": False, "enable_checkpointing": False, "enable_progress_bar": False, "enable_model_summary": False}


class Recorder(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.weight = torch.nn.Parameter(torch.ones(1))
        self.epochs = {}

    def forward(self, batch):
        return batch

    def training_step(self, batch):
        self.epochs.setdefault(self.current_epoch, []).extend(batch.tolist())
        return self.weight.sum()

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters())


class UnknownLoader(DataLoader):
    pass


def lose_no_samples(url):
    write_samples(url)
    loader = DataLoader(IterableDataset(url, decode), batch_size=6, num_workers=4)
    assert epoch(lightning.Trainer(**QUIET).predict(Recorder(), loader)) == SAMPLES
    with tempfile.TemporaryDirectory() as directory:
        torch.multiprocessing.start_processes(one_rank, (url, directory), nprocs=2, start_method="fork")


def check_division(samples):
    shares = [None, None]
    distributed.all_gather_object(shares, samples)
    assert sorted({*shares[0], *shares[1]}) == SAMPLES, shares
    assert len(shares[0]) == len(shares[1]) <= 32, shares


def complaint(loader):
    with warnings.catch_warnings():
        warnings.simplefilter("error", RuntimeWarning)
        try:
            epoch(loader)
        except (RuntimeWarning, ValueError) as error:
            return str(error)
    return ""


def one_rank(rank, url, directory):
    os.environ.update(
        RANK=str(rank), LOCAL_RANK=str(rank), WORLD_SIZE="2", LOCAL_WORLD_SIZE="2", MASTER_ADDR="127.0.0.1"
    )
    early = IterableDataset(url, decode, shuffle=True)
    distributed.init_process_group("gloo", f"file://{directory}/group", rank=rank, world_size=2)
    dataset = IterableDataset(url, decode, shuffle=True)
    assert complaint(DataLoader(dataset)) == ""
    assert "each rank reads all samples" in complaint(DataLoader(early))
    assert "UnknownLoader divides them again" in complaint(UnknownLoader(dataset))

    for options in [{}, {"num_workers": 2}, {"num_workers": 2, "persistent_workers": True}]:
        model = Recorder()
        trainer = lightning.Trainer(accelerator="cpu", devices=2, strategy="ddp", max_epochs=2, **QUIET)
        trainer.fit(model, DataLoader(early, batch_size=4, **options))
        check_division(model.epochs[0])
        check_division(model.epochs[1])
        assert model.epochs[0] != model.epochs[1]

    forked = {"num_workers": 2}
    spawned = {"num_workers": 1, "multiprocessing_context": "spawn"}
    for dispatches, options in [(None, {}), (None, forked), (None, spawned), (False, {}), (False, forked)]:
        configuration = accelerate.DataLoaderConfiguration(dispatch_batches=dispatches)
        accelerator = accelerate.Accelerator(cpu=True, dataloader_config=configuration)
        loader = accelerator.prepare(DataLoader(dataset, batch_size=4, **options))
        batches = list(loader)
        assert len(batches) == len(loader)
        check_division(epoch(batches))
    explicit = IterableDataset(url, decode, rank=rank, world_size=2)
    assert "omit rank" in complaint(accelerator.prepare(DataLoader(explicit)))
    distributed.destroy_process_group()
