"""Fixtures: `rig` is the Kubernetes cluster, and `release` an installation of the chart with the CSI driver."""

import os

import pytest

from kubernetes.release import Release
from kubernetes.rig import started


@pytest.fixture(scope="package")
def rig():
    if not os.environ.get("GOOSEFS_TEST_RIG"):
        pytest.skip("Kubernetes is not installed: it needs root, Debian and micromamba")
    with started() as rig:
        yield rig


@pytest.fixture(scope="module")
def release(rig):
    with Release(rig, csi=True) as release:
        yield release
