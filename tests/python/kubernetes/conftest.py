"""Fixtures: `rig` is the Kubernetes cluster, and `release` an installation of the chart with the CSI driver."""

import os

import pytest

from kubernetes import packaged
from kubernetes.release import Release, Site
from kubernetes.rig import started
from prerequisites import prepare


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """Reports the pods' logs after a failure. A fixture never sees the exception, so it cannot do that itself."""
    try:
        return (yield)
    except (Exception, pytest.fail.Exception):
        for name, fixture in item.funcargs.items():
            if isinstance(fixture, Site):
                item.add_report_section("call", name, fixture.diagnosis())
        raise


@pytest.fixture(scope="package")
def rig():
    os.environ["GOOSEFS_TEST_RIG"] = prepare("kubernetes")
    with started() as rig:
        yield rig


@pytest.fixture(scope="package")
def packaged_chart(rig, tmp_path_factory):
    """Also loads `packaged.IMAGE`."""
    return packaged.load(rig, tmp_path_factory.mktemp("packaged"))


@pytest.fixture(scope="module")
def release(rig):
    with Release(rig, csi=True) as release:
        yield release
