"""Ceph on loopback: one monitor, one OSD that keeps its data in memory, and the S3 gateway RGW."""

import contextlib
import json
import subprocess
import sys
import uuid
from pathlib import Path

from conftest import free_ports
from launcher import ServerProcess
from prerequisites import prepare
from stores.s3 import ACCESS_KEY, SECRET_KEY, clean_environment, s3_client

COMMAND_SECONDS = 300
CONFIGURATION = """
[global]
fsid = {fsid}
mon host = v1:127.0.0.1:{monitor_port}
public addr = 127.0.0.1
cluster addr = 127.0.0.1
ms bind msgr2 = false
auth cluster required = none
auth service required = none
auth client required = none
keyring = {directory}/keyring
run dir = {directory}
crash dir = {directory}
admin socket = ""
log file = ""
mon cluster log file = /dev/null
erasure code dir = {libraries}/ceph/erasure-code
plugin dir = {libraries}/ceph
osd class dir = {libraries}/rados-classes
mon data = {directory}/mon
mon data avail crit = 0
mon allow pool size one = true
paxos propose interval = 0.05
osd data = {directory}/osd
osd objectstore = memstore
memstore device bytes = 4G
osd crush chooseleaf type = 0
osd pool default size = 1
osd pool default pg num = 2
osd pool default pgp num = 2
rgw data = {directory}
rgw frontends = beast endpoint=127.0.0.1:{port}
rgw thread pool size = 32

[mon]
public addr = v1:127.0.0.1:{monitor_port}
"""
# Sends one command through librados. The `ceph` program would need Debian's Python and several more packages.
MONITOR_COMMAND = """
import ctypes, sys
rados = ctypes.CDLL("librados.so.2")
cluster = ctypes.c_void_p()
command = ctypes.c_char_p(sys.argv[1].encode())
size = ctypes.c_size_t
assert rados.rados_create(ctypes.byref(cluster), None) == 0
assert rados.rados_conf_read_file(cluster, None) == 0
assert rados.rados_connect(cluster) == 0
assert rados.rados_wait_for_latest_osdmap(cluster) == 0
assert rados.rados_mon_command(cluster, ctypes.byref(command), size(1), b"", size(0), None, None, None, None) == 0
rados.rados_shutdown(cluster)
"""


class Ceph:
    """Serves S3 at `endpoint` inside a `with` block."""

    kind = "ceph"

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._root = Path(prepare("ceph"))
        self._libraries = next(self._root.glob("usr/lib/*/rados-classes")).parent
        self.port, self._monitor_port = free_ports(2)
        self.endpoint = f"http://127.0.0.1:{self.port}"
        self.client = s3_client(self.endpoint)
        search_path = [self._libraries, self._libraries / "ceph", self._root / "usr/lib", *self._root.glob("lib/*")]
        self._environment = clean_environment() | {
            "CEPH_CONF": str(directory / "ceph.conf"),
            "LD_LIBRARY_PATH": ":".join(map(str, search_path)),
        }

    def __enter__(self) -> "Ceph":
        fsid = str(uuid.uuid4())
        osd = str(uuid.uuid4())
        configuration = CONFIGURATION.format(
            fsid=fsid,
            directory=self.directory,
            libraries=self._libraries,
            port=self.port,
            monitor_port=self._monitor_port,
        )
        (self.directory / "ceph.conf").write_text(configuration)
        (self.directory / "osd").mkdir()
        with contextlib.ExitStack() as daemons:
            address = f"[v1:127.0.0.1:{self._monitor_port}]"
            self._run("monmaptool", "--create", "--fsid", fsid, "--addv", "a", address, "monmap")
            self._run("ceph-mon", "--id", "a", "--mkfs", "--monmap", "monmap")
            daemons.callback(self._start("ceph-mon", "--id", "a").close)
            self._run(sys.executable, "-c", MONITOR_COMMAND, json.dumps({"prefix": "osd new", "uuid": osd}))
            self._run("ceph-osd", "--id", "0", "--mkfs", "--osd-uuid", osd)
            # After fetching settings from the monitor, an OSD can send its first command without the cluster's id.
            daemons.callback(self._start("ceph-osd", "--id", "0", "--no-mon-config").close)
            keys = [f"--access-key={ACCESS_KEY}", f"--secret-key={SECRET_KEY}"]
            self._run("radosgw-admin", "user", "create", "--uid=test", "--display-name=test", *keys)
            daemons.callback(self._start("radosgw").wait_for_http(self.port, "/").close)
            self._daemons = daemons.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._daemons.close()

    def _run(self, program: str, *arguments: str) -> None:
        command = [str(self._root / "usr/bin" / program), *arguments]
        subprocess.run(command, cwd=self.directory, env=self._environment, timeout=COMMAND_SECONDS, check=True)

    def _start(self, program: str, *arguments: str) -> ServerProcess:
        command = [self._root / "usr/bin" / program, "-d", *arguments]
        return ServerProcess(command, self.directory / f"{program}.log", cwd=self.directory, env=self._environment)
