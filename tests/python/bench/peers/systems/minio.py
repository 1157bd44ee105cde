"""MinIO on the measured disk, with no remote store behind it."""

import functools

from bench import daemon
from bench.harness import Run
from bench.peers.system import LARGE_CACHE, CacheConfig, Client, System, Work
from s3.gateway import Endpoint
from spark.connectors import connector_settings
from stores.s3 import ACCESS_KEY, SECRET_KEY, Bucket, Server


class Minio(System):
    name = "MinIO"
    caveats = dict.fromkeys(
        [Work.START, Work.CREATE_DELETE, Work.LOOKUP, Work.TCP_READ, Work.S3_READ, Work.CACHE_WRITE, Work.QUERY], ""
    )
    serves_objects = False

    def __init__(self, run: Run, cache: CacheConfig = LARGE_CACHE) -> None:
        super().__init__(run, cache)
        self._server = Server("minio", run.directory)

    @classmethod
    def install(cls) -> None:
        daemon.program("GOOSEFS_TEST_MINIO")

    def start(self) -> None:
        self._bucket = Bucket(self.run.cleanup.enter_context(self._server))
        self.servers = [self._server.process.pid]

    def client(self, work: Work) -> Client:
        return self.origin

    def hadoop(self) -> tuple[str, dict[str, str]]:
        return f"s3a://{self._bucket.name}", connector_settings("s3a", self._server.port)

    @functools.cached_property
    def origin(self) -> Client:
        endpoint = Endpoint(self._server.port, ACCESS_KEY, SECRET_KEY)
        return Client(self, self.s3_driver(self._bucket.name, endpoint), self.servers)

    def put(self, path: str, data: bytes) -> None:
        self._bucket.put(path.removeprefix("/"), data)
