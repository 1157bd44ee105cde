"""Fixtures: `kdc` is the realm of every process that a module starts, and `kerberized` is a cluster in it."""

import contextlib
import ctypes.util
import os
import shutil
from unittest import mock

import pytest

from kerberos.kdc import Kdc
from kerberos.settings import master_settings
from security.clusters import SecuredCluster
from security.conftest import *  # noqa: F403


@pytest.fixture(scope="module", autouse=True)
def kdc(tmp_path_factory):
    if not (shutil.which("apt-get") and ctypes.util.find_library("gssapi_krb5")):
        pytest.skip("needs apt-get and libgssapi_krb5")
    with contextlib.closing(Kdc(tmp_path_factory.mktemp("kdc"))) as kdc, mock.patch.dict(os.environ, kdc.environment):
        yield kdc


@pytest.fixture(scope="module")
def kerberized(kdc, tmp_path_factory):
    with contextlib.closing(SecuredCluster(tmp_path_factory.mktemp("kerberized"), master_settings(kdc))) as cluster:
        yield cluster.start()
