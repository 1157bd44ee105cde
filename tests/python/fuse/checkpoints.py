"""Saves and checks one checkpoint with each library at its defaults. `Process.load` makes the functions callable."""

import numpy


def arrays():
    return {name: numpy.random.default_rng(seed).random(1 << 20) for seed, name in enumerate("ab")}


def save_checkpoint(library, name):
    if library == "numpy":
        numpy.savez(name, **arrays())
    elif library == "safetensors":
        from safetensors.numpy import save_file

        save_file(arrays(), name)
    else:
        import torch

        torch.save({key: torch.from_numpy(array) for key, array in arrays().items()}, name)


def is_intact(library, name):
    if library == "numpy":
        load = numpy.load
    elif library == "safetensors":
        from safetensors.numpy import load_file as load
    else:
        from torch import load
    loaded = load(name)
    return all(numpy.array_equal(loaded[key], array) for key, array in arrays().items())
