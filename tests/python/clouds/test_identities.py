"""A namespace without a key acts with the identity that its host names, and never with the node's role instead."""

import hashlib
import json
import shutil

import pytest

from clouds.identity import expiry, sts_response
from clouds.vendors import S3, Gcs, Oss

USER = "aws_access_key_id = user\naws_secret_access_key = secret-user\n"
WORK = "[profile work]\n"
ARN = "role_arn = arn:aws:iam::123456789012:role"
ROLE = f"{WORK}{ARN}/lake\n"
PRINTED = json.dumps({"Version": 1, "AccessKeyId": "user", "SecretAccessKey": "secret-user"})
SSO = "sso_account_id = 1\nsso_role_name = lake\n[sso-session corp]\nsso_region = us-east-1\nsso_start_url = https://sso.test\n"


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    (home / "jwt").write_text("jwt")
    cache = home / ".aws/sso/cache"
    cache.mkdir(parents=True)
    session = {"accessToken": "sso", "expiresAt": expiry().isoformat()}
    (cache / f"{hashlib.sha1(b'corp').hexdigest()}.json").write_text(json.dumps(session))
    return home


@pytest.fixture(scope="module")
def environment(home, identity):
    return {
        "HOME": str(home),
        "AWS_PROFILE": "work",
        "AWS_CONFIG_FILE": str(home / "config"),
        "AWS_SHARED_CREDENTIALS_FILE": str(home / "credentials"),
        "AWS_ENDPOINT_URL_STS": identity.endpoint,
        "AWS_ENDPOINT_URL_SSO": identity.endpoint,
        "AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{identity.endpoint}/pod",
        "CLOUDSDK_CONFIG": str(home),
        "GCE_METADATA_HOST": identity.endpoint.removeprefix("http://"),
        "GOOGLE_EXTERNAL_ACCOUNT_ALLOW_EXECUTABLES": "1",
        "NO_GCE_CHECK": "false",
        "ALIBABA_CLOUD_STS_ENDPOINT": identity.endpoint,
        "ALIBABA_CLOUD_ECS_METADATA_SERVICE_ENDPOINT": identity.endpoint,
        "ALIBABA_CLOUD_ECS_METADATA_DISABLED": "false",
    }


@pytest.fixture(autouse=True)
def without_credential_files(home):
    for name in ["config", "credentials", "application_default_credentials.json"]:
        (home / name).unlink(missing_ok=True)


def read_new_file(cluster, store, name="file"):
    store.put(name, b"content")
    assert cluster.cli("fs", "cat", f"/data/{name}") == "content"


def callers(cluster, vendor, *flags):
    """Returns the identities with which the master and the worker use a new namespace."""
    with vendor() as store:
        cluster.cli(*store.create_arguments("data", with_key=False), *flags)
        read_new_file(cluster, store)
        return store.callers


def refusal(cluster, vendor, *flags):
    with vendor() as store:
        done = cluster.run(*store.create_arguments("data", with_key=False), *flags)
        assert done.returncode and not store.requests()
        return done.stderr


PROFILES = {
    "user": WORK + USER,
    "user_assuming_lake": f"{ROLE}source_profile = work\n{USER}",
    "user_assuming_hop_assuming_lake77": f"{ROLE}source_profile = hop\nexternal_id = 77\n"
    f"[profile hop]\n{ARN}/hop\nsource_profile = default\n[default]\n{USER}",
    "user_assuming_lake55": f"{ROLE}source_profile = p\nexternal_id = 55\n"
    f"[profile p]\ncredential_process = echo '{PRINTED}'",
    "pod_assuming_lake": f"{ROLE}credential_source = EcsContainer",
    "jwt.lake": f"{ROLE}web_identity_token_file = HOME/jwt",
    "sso.lake": f"{WORK}sso_session = corp\n{SSO}",
    "pod": f"{WORK}region = us-east-1",
}
BROKEN_PROFILES = {
    '"work" does not exist': f"[profile wrok]\n{USER}",
    '"gone" does not exist': f"{ROLE}source_profile = gone",
    "loop": f"{ROLE}source_profile = work",
    "gives no key": f"{ROLE}source_profile = default\n[default]",
    "needs either": ROLE,
    "AccessDenied": f"{WORK}{ARN}/denied\ncredential_source = EcsContainer",
    "lacks aws_secret_access_key": f"{WORK}aws_access_key_id = user",
    "SSO session not found": f"{WORK}sso_session = other\n{SSO}",
    "must print JSON": f"{WORK}credential_process = true",
    "cannot be run: /missing": f"{WORK}credential_process = /missing",
    "log in first": f"{WORK}credential_process = sh -c 'echo log in first >&2; exit 3'",
    "printed an empty key": f"{WORK}credential_process = echo '{PRINTED.replace('user', '')}'",
}


@pytest.mark.parametrize("caller", PROFILES)
def test_a_profile_gives_its_own_identity(cluster, home, caller):
    (home / "config").write_text(PROFILES[caller].replace("HOME", str(home)))
    assert callers(cluster, S3) == {caller}


@pytest.mark.parametrize("reason", BROKEN_PROFILES)
def test_a_broken_profile_does_not_act_with_the_containers_role(cluster, home, reason):
    (home / "config").write_text(BROKEN_PROFILES[reason])
    assert reason in refusal(cluster, S3)


def test_a_role_is_requested_again_with_the_time_of_the_token_service(cluster, identity, home):
    (home / "config").write_text(PROFILES["user_assuming_lake"])

    def is_skewed(request):
        return not request.headers["x-amz-date"].startswith("2000")

    with identity.respond(where=is_skewed, status=403, headers={"Date": "Sat, 01 Jan 2000 00:00:00 GMT"}):
        assert callers(cluster, S3) == {"user_assuming_lake"}


def test_an_empty_key_from_the_token_service_is_an_error(cluster, identity, home):
    (home / "config").write_text(PROFILES["jwt.lake"].replace("HOME", str(home)))
    with identity.compute(None, lambda _: sts_response("AssumeRoleWithWebIdentity", "")):
        assert "returned no key" in refusal(cluster, S3)


def test_an_expired_key_is_named_and_its_replacement_is_used_at_once(cluster, home):
    (home / "credentials").write_text(f"[work]\n{USER}")
    with S3() as store:
        cluster.cli(*store.create_arguments("data", with_key=False))
        read_new_file(cluster, store)
        store.expired.add("user")
        assert "ExpiredToken" in cluster.run("fs", "stat", "/data/unknown").stderr
        (home / "credentials").write_text(f"[work]\n{USER}".replace("user", "rotated"))
        read_new_file(cluster, store, "later")


def test_a_program_runs_again_when_its_key_is_refused(cluster, home):
    (home / "my key").write_text(PRINTED)
    (home / "config").write_text(f'{WORK}credential_process = cat "{home}/my key"')
    with S3() as store:
        assert 'credential_process of AWS profile "work"' in cluster.cli(
            *store.create_arguments("data", with_key=False)
        )
        read_new_file(cluster, store)
        store.expired.add("user")
        (home / "my key").write_text(PRINTED.replace("user", "rotated"))
        read_new_file(cluster, store, "later")


def test_a_property_cannot_supply_a_program(cluster, identity, tmp_path):
    command = f"{shutil.which('touch')} {tmp_path}/ran"
    path = tmp_path / "file"
    assert "not supported" in refusal(cluster, S3, "--attribute", f"fs.s3a.credential_process={command}")
    path.write_text(f"[default]\ncredential_process = {command}")
    assert "does not exist" in refusal(cluster, S3, "--profile", path)
    account = {"type": "external_account", "audience": "pool", "subject_token_type": "jwt"}
    account |= {"token_url": f"{identity.endpoint}/federate", "credential_source": {"executable": {"command": command}}}
    path.write_text(json.dumps(account))
    assert "credential file" in refusal(cluster, Gcs, "--attribute", f"fs.gs.auth.service.account.json.keyfile={path}")
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize("vendor", [Gcs, Oss])
def test_the_nodes_role_serves_if_nothing_else_is_configured(cluster, vendor):
    assert callers(cluster, vendor) == {"node"}


def test_gcs_takes_a_service_account_file(cluster, identity, tmp_path):
    path = tmp_path / "key.json"
    flags = ["--attribute", f"fs.gs.auth.service.account.json.keyfile={path}"]
    assert f"{path} cannot be read" in refusal(cluster, Gcs, *flags)
    path.write_text(json.dumps(identity.service_account()))
    assert callers(cluster, Gcs, *flags) == {"robot"}


@pytest.mark.parametrize("is_hierarchical", [True, False])
def test_an_identity_deletes_the_folders_of_a_gcs_bucket(cluster, identity, home, is_hierarchical):
    (home / "application_default_credentials.json").write_text(json.dumps(identity.service_account()))
    with Gcs() as store:
        store.folders = {"a/", "a/b c/", "a/empty/", "d/", "kept/"} if is_hierarchical else None
        store.put("a/b c/file", b"x")
        store.put("d/file", b"x")
        cluster.cli(*store.create_arguments("data", with_key=False))
        cluster.cli("fs", "rm", "-R", "/data/a")
        cluster.cli("fs", "mv", "/data/d", "/data/e")
        assert store.contents() == {"e/file": b"x"}
        if is_hierarchical:
            assert store.folders == {"kept/"}
        else:
            assert len(store.requests(key="*/folders")) == 1


def test_gcs_takes_a_federated_identity_and_replaces_a_revoked_token(cluster, identity, home, tmp_path):
    path = home / "application_default_credentials.json"
    path.write_text("{")
    assert "is not a Google credential" in refusal(cluster, Gcs)
    token = tmp_path / "token"
    token.write_text("first")
    account = {"type": "external_account", "audience": "pool", "subject_token_type": "jwt"}
    account |= {"token_url": f"{identity.endpoint}/federate", "credential_source": {"file": str(token)}}
    path.write_text(json.dumps(account))
    with Gcs() as store:
        cluster.cli(*store.create_arguments("data", with_key=False))
        read_new_file(cluster, store)
        token.write_text("second")
        store.expired.add("first")
        read_new_file(cluster, store, "later")
        assert store.callers == {"first", "second"}


def test_a_pods_variables_select_its_identity(start_local, environment, identity, home, tmp_path):
    (tmp_path / "key.json").write_text(json.dumps(identity.service_account()))
    pod = {
        "AWS_PROFILE": "",
        "AWS_ROLE_ARN": "role/s3",
        "AWS_WEB_IDENTITY_TOKEN_FILE": str(home / "jwt"),
        "GOOGLE_APPLICATION_CREDENTIALS": str(tmp_path / "key.json"),
        "ALIBABA_CLOUD_ROLE_ARN": "role/oss",
        "ALIBABA_CLOUD_OIDC_PROVIDER_ARN": "provider",
        "ALIBABA_CLOUD_OIDC_TOKEN_FILE": str(home / "jwt"),
    }
    cluster = start_local(environment=environment | pod)
    for vendor, caller in [(S3, "jwt.s3"), (Gcs, "robot"), (Oss, "jwt.oss")]:
        assert callers(cluster, vendor) == {caller}
        cluster.cli("ns", "delete", "--force", "data")
