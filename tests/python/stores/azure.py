"""Azurite on loopback, and direct access to its containers. The classes mirror those in `stores.s3`."""

import base64
import concurrent.futures
import contextlib
import hmac
import http.client
import urllib.parse
import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self
from xml.etree import ElementTree

from conftest import free_ports
from launcher import ServerProcess
from prerequisites import prepare
from stores.s3 import clean_environment

ACCOUNT = "testaccount"
ACCOUNT_KEY = base64.b64encode(b"test-account-key").decode()
KEY_FLAGS = ("--secret", f"fs.azure.account.key={ACCOUNT_KEY}")
SAS_VERSION = "2020-12-06"
SAS_EXPIRY = "2100-01-01T00:00:00Z"


def sas_token(permissions: str = "rwdlact", expiry: str = SAS_EXPIRY) -> str:
    """Returns an account SAS for the blob service."""
    lines = [ACCOUNT, permissions, "b", "sco", "", expiry, "", "", SAS_VERSION, "", ""]
    return _sign_sas(lines, ss="b", srt="sco", sp=permissions, se=expiry)


def container_sas_token(name: str, permissions: str = "rwdl") -> str:
    lines = [permissions, "", SAS_EXPIRY, f"/blob/{ACCOUNT}/{name}", "", "", "", SAS_VERSION, "c", *[""] * 7]
    return _sign_sas(lines, sr="c", sp=permissions, se=SAS_EXPIRY)


def _sign_sas(lines: list[str], **fields: str) -> str:
    signature = base64.b64encode(hmac.digest(base64.b64decode(ACCOUNT_KEY), "\n".join(lines).encode(), "sha256"))
    return urllib.parse.urlencode({"sv": SAS_VERSION, **fields, "sig": signature.decode()})


def azure_flags(endpoint: str, credential: tuple[str, ...] = KEY_FLAGS) -> list[str]:
    """Returns the flags of `ns create` for Azurite, or for a proxy in front of it."""
    return ["--attribute", f"goosefs.underfs.azure.endpoint={endpoint}/{ACCOUNT}", *credential]


class Azurite:
    """An Azurite process that keeps its blobs in memory."""

    kind = "azurite"

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.programs = Path(prepare("azurite"))
        (self.port,) = free_ports(1)
        self.endpoint = f"http://127.0.0.1:{self.port}"

    def __enter__(self) -> Self:
        command = [str(self.programs / "node"), str(self.programs / "azurite-blob")]
        command += ["--blobHost", "127.0.0.1", "--blobPort", str(self.port), "--blobKeepAliveTimeout", "120"]
        command += ["--disableTelemetry", "--skipApiVersionCheck", "--inMemoryPersistence", "--silent"]
        environment = clean_environment() | {"AZURITE_ACCOUNTS": f"{ACCOUNT}:{ACCOUNT_KEY}"}
        self.process = ServerProcess(command, self.directory / "output.log", env=environment, cwd=self.directory)
        self.process.wait_for_http(self.port, f"/{ACCOUNT}?comp=list&{sas_token()}")
        return self

    def __exit__(self, *_: object) -> None:
        self.process.close()


@dataclass
class Response:
    headers: dict[str, str]
    body: bytes


class Container:
    """A new, empty container. Requests made here go straight to the server, like those of an outside program."""

    def __init__(self, server: Azurite) -> None:
        self.server = server
        self.name = f"container-{uuid.uuid4().hex[:12]}"
        self.uri = f"abfss://{self.name}@{ACCOUNT}.dfs.core.windows.net"
        self.request("PUT", restype="container")

    def request(
        self, method: str, key: str = "", body: bytes = b"", headers: Mapping[str, str] | None = None, **query: str
    ) -> Response:
        """Sends a request that must succeed."""
        path = urllib.parse.quote(f"/{ACCOUNT}/{self.name}" + (f"/{key}" if key else ""))
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.server.port, 60)) as connection:
            connection.request(method, f"{path}?{sas_token()}&{urllib.parse.urlencode(query)}", body, headers or {})
            response = connection.getresponse()
            assert response.status < 300, f"{method} {key}: {response.status} {response.read()!r}"
            return Response({name.lower(): value for name, value in response.getheaders()}, response.read())

    def put(self, key: str, data: bytes = b"", headers: Mapping[str, str] | None = None) -> None:
        self.request("PUT", key, data, {"x-ms-blob-type": "BlockBlob", **(headers or {})})

    def put_many(self, objects: Mapping[str, bytes]) -> None:
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(self.put, objects.keys(), objects.values()))

    def get(self, key: str) -> bytes:
        return self.request("GET", key).body

    def head(self, key: str) -> dict[str, str]:
        return self.request("HEAD", key).headers

    def delete(self, key: str) -> None:
        self.request("DELETE", key)

    def keys(self, prefix: str = "") -> list[str]:
        """Returns the sorted keys, directory markers included."""
        keys: list[str] = []
        marker = ""
        while True:
            response = self.request("GET", restype="container", comp="list", prefix=prefix, marker=marker)
            page = ElementTree.fromstring(response.body)
            keys += [name.text or "" for name in page.iterfind("Blobs/Blob/Name")]
            marker = page.findtext("NextMarker", "")
            if not marker:
                return sorted(keys)

    def contents(self, prefix: str = "") -> dict[str, bytes]:
        """Returns a dictionary from key to content, without directory markers."""
        return {key: self.get(key) for key in self.keys(prefix) if not key.endswith("/")}
