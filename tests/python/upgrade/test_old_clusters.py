"""The current binary continues from the situations in which earlier releases have left a cluster and its bucket."""

import contextlib
import os
import types

import pytest

from upgrade import archive, situations
from upgrade.situations import DIRECTORIES, OUTSIDE_CONTENT, parts

pytestmark = pytest.mark.full


@pytest.fixture
def reopen(tmp_path, moto_server):
    """Starts the current binary on an archive. `objects` has the bucket's contents from before that start."""

    def start(family, release):
        expected = archive.unpack(situations.path(release, family), tmp_path)
        bucket = situations.restore_bucket(moto_server, expected)
        objects = bucket.contents()
        site = stack.enter_context(situations.site(os.environ["GOOSEFS_BIN"], tmp_path, bucket, expected["times"]))
        # pytest shows this only for a failed test.
        stack.callback(lambda: print(site.cluster.output()[-4000:]))
        return types.SimpleNamespace(**vars(site), expected=expected, objects=objects)

    with contextlib.ExitStack() as stack:
        yield start


def assert_names_match_the_bucket(old):
    for directory in [*DIRECTORIES, "published", "moved"]:
        objects = old.bucket.contents(f"{directory}/")
        listing = old.cluster.cli("fs", "ls", f"/data/{directory}") if objects else ""
        assert sorted(line.split()[-1] for line in listing.splitlines()) == [f"/data/{key}" for key in objects]
        assert {key: old.cluster.cli("fs", "cat", f"/data/{key}").encode() for key in objects} == objects
    old.cluster.cli("fsadmin", "doctor", "metadata")


@pytest.mark.parametrize("release", archive.releases("interrupted"))
def test_interrupted_operations_of_a_later_release_delete_only_the_recorded_versions(reopen, release):
    old = reopen("interrupted", release)
    assert parts("copied").items() <= old.objects.items() and "expired/part-0" in old.objects
    # Creating a name waits for the operation that has reserved its directory.
    for directory in ["copying", "copied", "expired"]:
        old.cluster.cli("fs", "mkdir", f"/data/{directory}/probe")
        old.cluster.cli("fs", "rm", "-R", f"/data/{directory}/probe")

    # The rename that was still copying has lost its caller, so it stops with its source whole.
    outside = {key: content for key, content in old.objects.items() if content == OUTSIDE_CONTENT}
    copies = old.bucket.contents("published/")
    assert copies.items() <= old.objects.items()
    assert old.bucket.contents() == parts("copying") | copies | parts("moved") | parts("listed") | outside
    assert_names_match_the_bucket(old)
