"""A new user's first commands against a cloud: `doctor` on a bucket, and a mount. boto3 judges the settings."""

import contextlib
import datetime
import hashlib
import json
import os
import socket
import socketserver
import ssl
import subprocess
import sys
import threading

import pytest

from clouds.identity import expiry, temporary_key
from clouds.long_path import LongPath
from clouds.test_boto3 import KEY, process
from clouds.vendors import S3, Cos
from conftest import free_ports
from fuse.account import Account
from stores.proxy import Proxy

BOTO3 = "import boto3; assert boto3.client('s3').get_object(Bucket='bucket', Key='file')['Body'].read() == b'content'"
SESSION = "sso_region = us-east-1\nsso_start_url = https://sso.test/start/#\n"
SSO_ROLE = "sso_account_id = 1\nsso_role_name = lake\n"
# Both are longer than the default limits, of 2 s for an acknowledgement and 1 s for a token.
ROUND_TRIP_SECONDS = 2.5
TOKEN_SECONDS = 1.5


@pytest.fixture
def store():
    with S3() as store:
        store.put("file", b"content")
        yield store


@pytest.fixture
def user(tmp_path, store, identity):
    """A user without any credentials."""
    with contextlib.closing(Account(tmp_path / "home", store.endpoint)) as user:
        for name in KEY:
            del user.environment[name]
        user.environment |= {"AWS_CONFIG_FILE": str(user.home / "config"), "AWS_DEFAULT_REGION": store.region}
        user.environment |= {f"AWS_ENDPOINT_URL_{service}": identity.endpoint for service in ("STS", "SSO")}
        yield user


def doctor(user, *arguments):
    done = user.run("doctor", "--json", *arguments)
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert done.returncode == int(not report["healthy"])
    return report


def problems(user, *arguments):
    return {name: check["text"] for name, check in doctor(user, *arguments)["store"].items() if check["problem"]}


def run_boto3(user):
    """Returns the errors of a read. It needs a process of its own, because boto3 reads HOME when it is imported."""
    environment = user.environment | {"AWS_MAX_ATTEMPTS": "1"}
    done = subprocess.run([sys.executable, "-c", BOTO3], env=environment, capture_output=True, text=True, timeout=120)
    return done.stderr if done.returncode else None


def check_like_boto3(user, store):
    assert run_boto3(user) is None
    expected = store.callers.pop()
    assert problems(user, store.uri) == {}
    assert store.callers == {expected}


def log_in(user, session, token):
    cache = user.home / ".aws/sso/cache"
    cache.mkdir(parents=True, exist_ok=True)
    content = {"accessToken": token, "expiresAt": expiry().isoformat()}
    (cache / f"{hashlib.sha1(session.encode()).hexdigest()}.json").write_text(json.dumps(content))


@pytest.mark.parametrize("vendor", [S3, Cos])
def test_the_doctor_reads_a_bounded_amount_and_writes_nothing(user, vendor):
    with vendor() as store:
        store.put("large", bytes(80 << 20))
        done = user.run("doctor", store.uri, *store.flags())
        assert done.returncode == 0, done.stdout + done.stderr
        for name in ("endpoint", "credentials", "clock", "listing", "reading", "latency", "throughput"):
            assert f"ok  {name} " in done.stdout
        assert "secret-user" not in done.stdout + done.stderr
        assert {request.method for request in store.requests()} <= {"GET", "HEAD"}
        assert sum(request.response_bytes for request in store.requests()) < 65 << 20


def test_the_doctor_names_the_step_that_fails(user, store):
    assert "credential" in problems(user, store.uri)["access"]
    user.environment |= KEY
    with store.refuse("GetObject"):
        assert problems(user, store.uri).keys() == {"reading"}
    with store.refuse("PutObject"):
        assert problems(user, store.uri) == {}
        assert problems(user, store.uri, "--write").keys() == {"writing"}
    store.skew = datetime.timedelta(minutes=20)
    assert "20 min behind" in doctor(user, store.uri)["store"]["clock"]["text"]


@pytest.mark.parametrize(
    "config",
    [
        f"[default]\nsso_session = My Corp\n{SSO_ROLE}[sso-session 'My Corp']\n{SESSION}",
        f"[default]\nsso_session = My Corp\n{SSO_ROLE}[sso-session 'My Corp']\n{SESSION}".replace("\nsso", "\n  sso"),
        f"[default]\n{SESSION}{process('program')}",
    ],
    ids=["quoted session", "indented", "login settings beside a program"],
)
def test_sso_settings_are_read_as_by_boto3(user, store, config):
    log_in(user, "My Corp", "token")
    (user.home / "config").write_text(config)
    check_like_boto3(user, store)


def test_a_new_sso_login_replaces_a_revoked_one(user, store, identity):
    (user.home / "config").write_text(f"[default]\nsso_session = corp\n{SSO_ROLE}[sso-session corp]\n{SESSION}")
    log_in(user, "corp", "first")
    mount = user.mount(store.uri)
    assert (mount / "file").read_bytes() == b"content"
    with identity.respond(where=lambda request: request.headers["x-amz-sso_bearer_token"] == "first", status=401):
        assert "aws sso login --profile default" in problems(user, store.uri, "--region", store.region)["access"]
        log_in(user, "corp", "second")
        store.expired.add("first.lake")
        store.put("later", b"new")
        assert (mount / "later").read_bytes() == b"new"


@pytest.mark.parametrize("exception", ["127.0.0.1", "127.0.0.1:{}"])
def test_a_pods_token_does_not_go_to_the_proxy(user, store, identity, exception):
    with Proxy(None) as corporate, corporate.refuse():
        user.environment |= {
            "AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{identity.endpoint}/pod",
            "AWS_CONTAINER_AUTHORIZATION_TOKEN": "token",
            "HTTP_PROXY": corporate.endpoint,
            "NO_PROXY": f"example.test, {exception.format(store.server_port)}",
        }
        check_like_boto3(user, store)
        assert not corporate.requests()


def test_a_socks_proxy_in_all_proxy_is_ignored_with_a_warning(user, store):
    user.environment |= KEY | {"ALL_PROXY": f"socks5://ann:hidden@127.0.0.1:{free_ports(1)[0]}"}
    check_like_boto3(user, store)
    warnings = user.run("doctor", store.uri).stderr
    assert warnings.count("ALL_PROXY") == 1
    assert "hidden" not in warnings


def test_an_http_proxy_in_all_proxy_is_used(user, store):
    with Proxy(None) as corporate, corporate.refuse():
        user.environment |= KEY | {"ALL_PROXY": corporate.endpoint}
        assert "access" in problems(user, store.uri)
        assert corporate.requests()
        assert not store.requests()


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_the_doctor_names_a_proxy_that_refuses_connections(user, store, scheme):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    user.environment |= KEY | {
        "AWS_ENDPOINT_URL": f"{scheme}://127.0.0.1:{store.server_port}",
        f"{scheme.upper()}_PROXY": f"http://ann:hidden@{address}",
    }
    problem = problems(user, store.uri)["access"]
    assert f"no answer from the proxy {address}" in problem
    assert "hidden" not in problem


@pytest.fixture
def instance(user, identity):
    user.environment |= {"AWS_EC2_METADATA_DISABLED": "false", "AWS_EC2_METADATA_SERVICE_ENDPOINT": identity.endpoint}
    return identity


def test_a_container_beyond_the_hop_limit_uses_version_1(user, store, instance):
    with instance.hold(where=lambda request: request.method == "PUT"):
        check_like_boto3(user, store)
        with instance.respond(status=401):
            assert "hop limit" in problems(user, store.uri)["access"]


def test_a_slow_metadata_service_gets_the_configured_time(user, store, instance):
    def answer_late(request):
        threading.Event().wait(TOKEN_SECONDS)
        return 200, [], b"token"

    user.environment |= {"AWS_METADATA_SERVICE_TIMEOUT": "5", "AWS_EC2_METADATA_V1_DISABLED": "true"}
    with instance.compute("PutObject", answer_late) as tokens:
        check_like_boto3(user, store)
    assert len(tokens.requests) >= 2


def test_an_instances_key_is_tried_after_its_expiry(user, store, instance):
    key = json.dumps(temporary_key("node") | {"Expiration": "2020-01-01T00:00:00Z"}).encode()
    with instance.respond(key="*/node", body=key):
        check_like_boto3(user, store)


def test_a_profile_names_the_metadata_service(user, store, instance):
    endpoint = user.environment.pop("AWS_EC2_METADATA_SERVICE_ENDPOINT")
    (user.home / "config").write_text(f"[default]\nec2_metadata_service_endpoint = {endpoint}/\n")
    # A program that ignores the profile then asks this proxy, and never the default address.
    with Proxy(None) as corporate, corporate.refuse():
        user.environment |= {"HTTP_PROXY": corporate.endpoint, "NO_PROXY": "127.0.0.1"}
        check_like_boto3(user, store)


def test_a_containers_token_file_overrides_its_fixed_token(user, store, identity):
    (user.home / "token").write_text("current")
    user.environment |= {
        "AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{identity.endpoint}/pod",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN": "expired",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(user.home / "token"),
    }
    with identity.respond(where=lambda request: request.headers["authorization"] != "current", status=401):
        check_like_boto3(user, store)


def test_an_unreachable_identity_provider_is_asked_again(user, store, identity):
    (user.home / "jwt").write_text("jwt")
    user.environment |= {"AWS_ROLE_ARN": "role/lake", "AWS_WEB_IDENTITY_TOKEN_FILE": str(user.home / "jwt")}
    body = b"<ErrorResponse><Error><Code>IDPCommunicationError</Code><Message>later</Message></Error></ErrorResponse>"
    with identity.respond(status=400, body=body, times=1):
        assert problems(user, store.uri) == {}
    assert store.callers == {"jwt.lake"}


@contextlib.contextmanager
def secured_store(directory, names):
    """Yields a store whose certificate, `directory / "ca.pem"`, has the defaults of `openssl req -x509`."""
    directory.mkdir()
    flags = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -out ca.pem -keyout key.pem"
    command = ["openssl", *flags.split(), "-addext", f"subjectAltName={names}"]
    subprocess.run(command, cwd=directory, check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(directory / "ca.pem", directory / "key.pem")
    store = S3()
    store.socket = tls.wrap_socket(store.socket, server_side=True)
    store.put("file", b"content")
    with store:
        yield store


@pytest.mark.parametrize("variable", ["AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE"])
def test_a_self_signed_certificate_is_trusted_for_its_own_name_alone(user, variable):
    with (
        secured_store(user.home / "own", "IP:127.0.0.1") as own,
        secured_store(user.home / "other", "IP:127.0.0.1") as other,
    ):
        user.environment |= KEY | {variable: str(user.home / "own/ca.pem")}
        user.environment["AWS_ENDPOINT_URL"] = f"https://127.0.0.1:{own.server_port}"
        check_like_boto3(user, own)
        for endpoint in (f"https://localhost:{own.server_port}", f"https://127.0.0.1:{other.server_port}"):
            user.environment["AWS_ENDPOINT_URL"] = endpoint
            assert "SSLError" in run_boto3(user)
            assert "certificate" in problems(user, own.uri)["access"]


def test_another_programs_broken_bundle_is_ignored(user, store):
    (user.home / "bad.pem").write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    user.environment |= KEY | {"REQUESTS_CA_BUNDLE": str(user.home / "bad.pem")}
    check_like_boto3(user, store)


class Tunnel(socketserver.StreamRequestHandler):
    """An HTTPS proxy that connects hosts to `server.store`, if their names contain its `reachable`."""

    rbufsize = 0

    def handle(self):
        request = self.rfile.readline().decode()
        while self.rfile.readline().strip():
            pass
        if self.server.store.reachable not in request:
            return
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        with socket.create_connection(("127.0.0.1", self.server.store.server_port)) as target:
            threading.Thread(target=self.copy, args=(target, self.connection), daemon=True).start()
            self.copy(self.connection, target)

    def copy(self, source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)


@pytest.fixture
def amazon(user):
    """A store that the user reaches at Amazon's regional endpoints."""
    names = "DNS:s3.us-east-1.amazonaws.com,DNS:s3.eu-west-1.amazonaws.com"
    with (
        secured_store(user.home / "tls", names) as store,
        socketserver.ThreadingTCPServer(("127.0.0.1", 0), Tunnel) as proxy,
    ):
        proxy.daemon_threads = True
        proxy.store = store
        store.reachable = ".amazonaws.com"
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        for name in ("AWS_ENDPOINT_URL", "AWS_DEFAULT_REGION"):
            del user.environment[name]
        user.environment |= KEY | {"AWS_CA_BUNDLE": str(user.home / "tls/ca.pem")}
        user.environment["https_proxy"] = f"http://127.0.0.1:{proxy.server_address[1]}"
        (user.home / "config").write_text("[default]\ns3 =\n  addressing_style = path\n")
        yield store
        proxy.shutdown()


def test_a_mount_records_the_buckets_region_and_keeps_its_state(user, amazon):
    # Release 0.5.0 named the state after this region, wherever the bucket was.
    (user.mount(amazon.uri) / "link").symlink_to("file")
    user.cli("umount", "mnt")
    amazon.region = "eu-west-1"
    redirect = {"status": 301, "headers": {"x-amz-bucket-region": amazon.region}}
    amazon.respond(where=lambda request: amazon.region not in request.headers["host"], **redirect)
    for flags in ([], ["--region", amazon.region]):
        mount = user.mount(amazon.uri, *flags)
        assert "https://s3.eu-west-1.amazonaws.com" in mount.output
        amazon.clear()
        (mount / "new").write_bytes((mount / "link").read_bytes())
        assert not amazon.requests(where=lambda request: request.status == 301)
        user.cli("umount", "mnt")


@pytest.fixture
def private_subnet(user, amazon, instance):
    """An instance in eu-west-1 that has only its role, and reaches only its own region."""
    amazon.region = amazon.reachable = "eu-west-1"
    for name in KEY:
        del user.environment[name]
    instance.clear()
    with instance.respond(key="*/placement/region", body=amazon.region.encode()):
        yield amazon


def test_an_instance_finds_its_bucket_without_a_region(user, private_subnet, instance):
    assert doctor(user, private_subnet.uri)["store"]["region"]["text"] == "eu-west-1"
    mount = user.mount(private_subnet.uri)
    assert "https://s3.eu-west-1.amazonaws.com" in mount.output
    assert (mount / "file").read_bytes() == b"content"
    assert {request.headers["x-aws-ec2-metadata-token"] for request in instance.requests(key="*/region")} == {"node"}


def test_an_instance_follows_a_bucket_in_another_region(user, private_subnet):
    store = private_subnet
    store.region = "us-east-1"
    store.reachable = ".amazonaws.com"
    redirect = {"status": 301, "headers": {"x-amz-bucket-region": store.region}}
    store.respond(where=lambda request: store.region not in request.headers["host"], **redirect)
    assert (user.mount(store.uri) / "file").read_bytes() == b"content"


def test_a_failure_names_a_guessed_region_and_the_flag(user, private_subnet, instance):
    uri = private_subnet.uri
    private_subnet.reachable = "nothing"
    assert "eu-west-1 is only that of this instance, so name the bucket's region with --region" in user.refusal(
        "mount", uri, "mnt"
    )
    instance.clear()
    assert "--region" not in user.refusal("mount", uri, "mnt", "--region", "us-east-1")
    assert not instance.requests(key="*/region")

    instance.clear()
    assert "credential" in user.refusal("mount", uri, "mnt", variables={"AWS_EC2_METADATA_DISABLED": "true"})
    message = user.refusal("mount", uri, "mnt", variables=KEY)
    assert "us-east-1 is only a default, so name the bucket's region with --region" in message
    assert not instance.requests()


@pytest.mark.full
@pytest.mark.skipif(not os.path.exists("/dev/net/tun"), reason="needs /dev/net/tun")
def test_a_small_file_is_written_over_a_round_trip_of_seconds(user):
    with LongPath() as path:
        distant = S3()
        distant.socket.close()
        distant.socket = socket.create_server((path.NEAR, distant.server_port))
        with distant:
            user.environment |= KEY | {"AWS_ENDPOINT_URL": f"http://{path.FAR}:{distant.server_port}"}
            mount = user.mount(distant.uri)
            path.round_trip_seconds = ROUND_TRIP_SECONDS
            (mount / "new").write_bytes(b"written")
            assert distant.contents() == {"new": b"written"}
            assert len(distant.requests("PutObject")) == 1


def test_a_bucket_that_can_be_listed_only_by_level_mounts(user, store):
    user.environment |= KEY
    store.refuse("ListObjects", where=lambda request: "delimiter" not in request.query)
    assert os.listdir(user.mount(store.uri).path) == ["file"]


def test_unsupported_inputs_name_the_way_out(user, store):
    assert "alias" in user.refusal("mount", "s3://arn:aws:s3:eu-west-1:123456789012:accesspoint/lake", "mnt")
    (user.home / "config").write_text("[default]\nlogin_session = arn:aws:iam::1:user/ann\n")
    assert "aws configure export-credentials --profile default" in user.refusal("mount", store.uri, "mnt")
    user.environment |= KEY
    with store.refuse(status=404, code="NoSuchBucket"):
        assert "directory buckets" in user.refusal("mount", "s3://lake--use1-az4--x-s3", "mnt")


@pytest.mark.parametrize("variable", ["AWS_CONFIG_FILE", "AWS_CA_BUNDLE", "AWS_WEB_IDENTITY_TOKEN_FILE"])
def test_an_endless_file_is_refused(user, store, variable):
    variables = {variable: "/dev/zero", "AWS_ROLE_ARN": "role/lake"}
    assert "larger than the limit" in user.refusal("mount", store.uri, "mnt", variables=variables)
