"""A namespace whose key comes from a pod identity agent, here a mock on loopback."""

import datetime
import http.server
import json
import threading

import pytest

from conftest import eventually
from stores.s3 import ACCESS_KEY, SECRET_KEY

# moto accepts any session token.
pytestmark = pytest.mark.moto


class Agent(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status = self.server.statuses.pop(0) if self.server.statuses else self.server.status
        expiry = datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=1)
        key = {
            "AccessKeyId": ACCESS_KEY,
            "SecretAccessKey": SECRET_KEY,
            "Token": "pod",
            "Expiration": expiry.isoformat(),
        }
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(key).encode() if status == 200 else b"out of order")


@pytest.fixture
def agent():
    """Responds with each of its `statuses` in turn, and then with its `status`."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Agent) as server:
        server.statuses, server.status = [], 200
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()


def test_a_failing_pod_identity_is_named_and_retried(start_local, bucket, proxy, agent):
    url = f"http://127.0.0.1:{agent.server_port}"
    # The instance role is disabled in every test cluster.
    environment = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{url}/pod", "AWS_EC2_METADATA_SERVICE_ENDPOINT": url}
    cluster = start_local(environment=environment)
    create = ["ns", "create", "data", f"s3://{bucket.name}/", "--attribute", f"fs.s3a.endpoint={proxy.endpoint}"]
    bucket.put("file", b"content")

    agent.status = 403
    refusal = cluster.run(*create).stderr
    assert "no usable credential: container or pod identity" in refusal and "403" in refusal
    assert not proxy.requests()

    agent.status = 200
    eventually(lambda: cluster.run(*create).returncode == 0)
    # More failures than one load of the key retries, so the store layer must retry too.
    agent.statuses = [500] * 4
    assert cluster.cli("fs", "cat", "/data/file") == "content"
    assert not agent.statuses
