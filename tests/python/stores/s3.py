"""S3 servers on loopback (moto and MinIO), and direct access to their buckets."""

import concurrent.futures
import contextlib
import http.client
import os
import ssl
import subprocess
import sys
import urllib.parse
import urllib.request
import uuid

import boto3
import botocore.auth
import botocore.awsrequest
import botocore.config
import botocore.credentials
import botocore.exceptions

from conftest import free_ports
from launcher import ServerProcess, get

# Lists the kinds of prefetch that the started programs must not use.
PREFETCH_OFF = "GOOSEFS_BENCH_PREFETCH_OFF"
ACCESS_KEY = "test-access-key"
SECRET_KEY = "test-secret-key"
REGION = "us-east-1"


def clean_environment():
    """Returns the environment without the user's GooseFS settings, cloud credentials and HTTP proxies."""
    inherited = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("GOOSEFS_", "AWS_", "AZURE_", "MINIO_", "GOOGLE_", "ALIBABA_", "OSS_"))
        and not name.lower().endswith("_proxy")
    }
    if PREFETCH_OFF in os.environ:
        inherited[PREFETCH_OFF] = os.environ[PREFETCH_OFF]
    return inherited | {
        "AWS_EC2_METADATA_DISABLED": "true",
        "ALIBABA_CLOUD_ECS_METADATA_DISABLED": "true",
        "NO_GCE_CHECK": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    }


def s3_client(endpoint, certificate=None):
    config = botocore.config.Config(
        s3={"addressing_style": "path"},
        proxies={},
        retries={"total_max_attempts": 1},
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
    )
    session = boto3.Session(aws_access_key_id=ACCESS_KEY, aws_secret_access_key=SECRET_KEY, region_name=REGION)
    return session.client("s3", endpoint_url=endpoint, config=config, verify=certificate)


def resend_after_idle_close(attempts, caught_exception, **_):
    """Returns the delay before a second attempt, or None for no attempt.

    MinIO closes a connection after 30 idle seconds, and a request can cross that close on its way.
    """
    if attempts == 1 and isinstance(caught_exception, botocore.exceptions.ConnectionClosedError):
        return 0
    return None


class Server:
    """An S3 server process. `kind` is "moto" or "minio"."""

    def __init__(self, kind, directory, environment=()):
        self.environment = dict(environment)
        self.kind = kind
        self.directory = directory
        (self.port,) = free_ports(1)
        self.endpoint = f"http://127.0.0.1:{self.port}"
        self.client = s3_client(self.endpoint)
        self.client.meta.events.register("needs-retry.s3", resend_after_idle_close)

    def __enter__(self):
        environment = clean_environment() | self.environment
        if self.kind == "moto":
            command = [sys.executable, "-m", "moto.server", "--host", "127.0.0.1", "--port", str(self.port)]
            health_path = "/"
        else:
            command = [os.environ["GOOSEFS_TEST_MINIO"], "server", "--address", f"127.0.0.1:{self.port}"]
            command += ["--certs-dir", self.directory / "certs", self.directory / "data"]
            health_path = "/minio/health/cluster"
            environment |= {
                "MINIO_UPDATE": "off",
                "MINIO_BROWSER": "off",
                "MINIO_CALLHOME_ENABLE": "off",
                "MINIO_ROOT_USER": ACCESS_KEY,
                "MINIO_ROOT_PASSWORD": SECRET_KEY,
                # A static key (32 zero bytes) enables server-side encryption.
                "MINIO_KMS_SECRET_KEY": f"test-key:{'A' * 43}=",
            }
        self.process = ServerProcess(command, self.directory / "output.log", env=environment)
        self.process.wait_until(lambda: self._serves(health_path))
        return self

    def __exit__(self, *_):
        self.process.close()

    def _serves(self, path):
        return get(self.port, path) is not None


class SecureMinio(Server):
    """MinIO with TLS, which it requires for customer keys. Clients must trust the file `certificate`."""

    def __init__(self, directory, environment=()):
        super().__init__("minio", directory, environment)
        certs = directory / "certs"
        certs.mkdir()
        flags = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -out public.crt -keyout private.key"
        command = ["openssl", "req", "-x509", *flags.split(), "-addext", "subjectAltName=IP:127.0.0.1"]
        subprocess.run(command, cwd=certs, check=True, capture_output=True)
        self.certificate = str(certs / "public.crt")
        self.endpoint = f"https://127.0.0.1:{self.port}"
        self.client = s3_client(self.endpoint, self.certificate)

    def _serves(self, path):
        tls = ssl.create_default_context(cafile=self.certificate)
        with contextlib.suppress(OSError), urllib.request.urlopen(self.endpoint + path, timeout=2, context=tls):
            return True
        return False


class Bucket:
    """A new, empty bucket. Requests made here go straight to the server, like those of an outside program."""

    def __init__(self, server, name=None):
        self.server = server
        self.client = server.client
        self.name = name or f"bucket-{uuid.uuid4().hex[:12]}"
        self.client.create_bucket(Bucket=self.name)

    def put(self, key, data=b"", **arguments):
        return self.client.put_object(Bucket=self.name, Key=key, Body=data, **arguments)

    def put_many(self, objects):
        """Uploads a dictionary from key to content."""
        signer = botocore.auth.S3SigV4Auth(botocore.credentials.Credentials(ACCESS_KEY, SECRET_KEY), "s3", REGION)

        # boto3's client would take more CPU time than the server.
        def put(key, data):
            path = urllib.parse.quote(f"/{self.name}/{key}")
            request = botocore.awsrequest.AWSRequest("PUT", self.server.endpoint + path, data=data)
            signer.add_auth(request)
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.server.port, 60)) as connection:
                connection.request("PUT", path, data, dict(request.headers))
                response = connection.getresponse()
                assert response.status == 200, response.read()

        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(put, objects.keys(), objects.values()))

    def get(self, key):
        return self.client.get_object(Bucket=self.name, Key=key)["Body"].read()

    def head(self, key):
        return self.client.head_object(Bucket=self.name, Key=key)

    def delete(self, key):
        self.client.delete_object(Bucket=self.name, Key=key)

    def keys(self, prefix=""):
        """Returns the sorted keys, directory markers included."""
        pages = self.client.get_paginator("list_objects_v2").paginate(Bucket=self.name, Prefix=prefix)
        return sorted(entry["Key"] for page in pages for entry in page.get("Contents", []))

    def contents(self, prefix=""):
        """Returns a dictionary from key to content, without directory markers."""
        return {key: self.get(key) for key in self.keys(prefix) if not key.endswith("/")}

    def open_uploads(self):
        """Returns the keys of multipart uploads that were neither completed nor aborted."""

        def listed(**arguments):
            response = self.client.list_multipart_uploads(Bucket=self.name, **arguments)
            return [upload["Key"] for upload in response.get("Uploads", [])]

        # Without a key as the prefix, MinIO lists the uploads of all its buckets.
        return [key for key in sorted(set(listed())) for found in listed(Prefix=key) if found == key]
