"""Fixtures: `start_sweep` starts a cluster with a mount and a gateway, which reach `bucket` through a gate."""

import contextlib

import pytest

from fuse.conftest import fuse_device  # noqa: F401
from interruptions.gate import GatedProxy
from interruptions.rig import Rig
from interruptions.sweep import Sweep
from stores.conftest import *  # noqa: F403
from stores.quirks import CONDITIONS_ENFORCED, enforce_conditions


@pytest.fixture
def start_sweep(tmp_path, bucket):
    def start(binary=None, is_enforcing=False):
        proxy = stack.enter_context(GatedProxy(bucket.server.port))
        if is_enforcing:
            enforce_conditions(proxy, bucket)
        rig = stack.enter_context(contextlib.closing(Rig(tmp_path, binary)))
        rig.start(bucket, proxy.endpoint, *[CONDITIONS_ENFORCED] * is_enforcing)
        return Sweep(rig, proxy, bucket)

    with contextlib.ExitStack() as stack:
        yield start
