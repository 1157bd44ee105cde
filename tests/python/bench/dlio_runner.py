"""Runs in DLIO's environment: reads one JSON list of DLIO arguments per line, and prints the exit status of each run.

Imports take longer than a scaled run. This process therefore imports most of DLIO once, including the modules that its
arguments name, and forks for every run.
"""

import importlib
import json
import multiprocessing
import os
import signal
import sys

# Not `main`, which loads the MPI library. That starts a thread, and a forked process waits for it forever.
SHARED_MODULES = ["profiler.profiler_factory", "storage.storage_factory"]
TIMEOUT_SECONDS = 120


def run(arguments: list[str]) -> None:
    signal.alarm(TIMEOUT_SECONDS)
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    sys.argv[1:] = arguments
    importlib.import_module("dlio_benchmark.main").main()


if __name__ == "__main__":
    for module in (*sys.argv[1:], *SHARED_MODULES):
        importlib.import_module(f"dlio_benchmark.{module}")
    assert "mpi4py.MPI" not in sys.modules
    for line in sys.stdin:
        child = multiprocessing.get_context("fork").Process(target=run, args=[json.loads(line)])
        child.start()
        child.join()
        print(child.exitcode, flush=True)
