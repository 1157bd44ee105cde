"""A mount of a whole bucket whose policy gives each user a folder. MinIO enforces the policy, and boto3 judges."""

import contextlib
import json
import os

import boto3
import botocore.exceptions
import pytest

from fuse.account import Account
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY

pytestmark = pytest.mark.minio
OTHERS = {"home/bob/f": b"of bob", "home/notes": b"unreadable"}


def folder_policy(bucket_name, folder):
    arn = f"arn:aws:s3:::{bucket_name}"
    listing = {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": arn}
    statements = [
        listing | {"Condition": {"StringEquals": {"s3:prefix": ["", "home/"], "s3:delimiter": ["/"]}}},
        listing | {"Condition": {"StringLike": {"s3:prefix": [f"{folder}/*"]}}},
        {"Effect": "Allow", "Action": "s3:*", "Resource": f"{arn}/{folder}/*"},
    ]
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


@pytest.fixture
def key(bucket):
    """The temporary key of Alice, as arguments of boto3."""
    bucket.put_many(OTHERS | {"home/alice/f": b"of alice"})
    session = boto3.Session(ACCESS_KEY, SECRET_KEY, region_name=REGION)
    role = {"RoleArn": "arn:aws:iam::123456789012:role/alice", "RoleSessionName": "alice"}
    tokens = session.client("sts", endpoint_url=bucket.server.endpoint)
    issued = tokens.assume_role(Policy=folder_policy(bucket.name, "home/alice"), **role)["Credentials"]
    return {
        "aws_access_key_id": issued["AccessKeyId"],
        "aws_secret_access_key": issued["SecretAccessKey"],
        "aws_session_token": issued["SessionToken"],
    }


@pytest.fixture
def home(tmp_path, bucket, key):
    with contextlib.closing(Account(tmp_path / "account", bucket.server.endpoint)) as alice:
        alice.environment |= {name.upper(): value for name, value in key.items()}
        yield alice.mount(f"s3://{bucket.name}") / "home"


def test_a_user_works_in_her_folder_and_nowhere_else(bucket, key, home):
    client = boto3.client("s3", REGION, endpoint_url=bucket.server.endpoint, **key)
    own = home / "alice"
    assert (own / "f").read_bytes() == client.get_object(Bucket=bucket.name, Key="home/alice/f")["Body"].read()
    assert not (own / "missing").exists()
    (own / "d").mkdir()
    (own / "d/new").write_bytes(b"written")
    (own / "d").rename(own / "moved")
    (own / "f").unlink()

    for name in ("bob/f", "notes", "missing"):
        with pytest.raises(botocore.exceptions.ClientError, match="AccessDenied"):
            client.get_object(Bucket=bucket.name, Key=f"home/{name}")
        with pytest.raises(PermissionError):
            (home / name).read_bytes()
    assert sorted(os.listdir(home)) == ["alice", "bob", "notes"]
    assert bucket.contents() == OTHERS | {"home/alice/moved/new": b"written"}


def test_an_object_that_may_be_written_but_not_read_is_not_taken_for_missing(tmp_path, bucket, proxy):
    bucket.put("f", b"precious")
    with contextlib.closing(Account(tmp_path / "account", proxy.endpoint)) as user:
        proxy.refuse(("HeadObject", "GetObject"), "f")
        mount = user.mount(f"s3://{bucket.name}")
        with pytest.raises(PermissionError), open(mount / "f", "ab") as file:
            file.write(b"appended")
    assert bucket.contents() == {"f": b"precious"}
