"""The chart, only rendered and applied: nothing orders its hooks or deletes their Jobs."""

import json

import pytest
import yaml

from kubernetes.release import TIMEOUT, Release, merged
from kubernetes.rig import WAIT_SECONDS
from launcher import eventually

pytestmark = pytest.mark.full


class Rendered(Release):
    def __exit__(self, failure, *_):
        if failure:
            print(self.diagnosis())
        self.kubectl("delete", "-f-", "--ignore-not-found", TIMEOUT, stdin=self.render())
        super().__exit__(None)

    def render(self):
        return self.helm("template", self.chart, "--skip-tests", "--values=-", stdin=json.dumps(self.values))

    def upgrade(self, values=None, wait=True):
        """Applies the Jobs last, when the masters' claims exist."""
        self.values = merged(self.values, values or {})
        objects = [it for it in yaml.safe_load_all(self.render()) if it]
        self.apply(*(it for it in objects if it["kind"] != "Job"))
        eventually(lambda: len(self.get("pvc")["items"]) == 3, WAIT_SECONDS, "the claims to exist")
        self.apply(*objects)
        if wait:
            self.kubectl("wait", "jobs", "--all", "--for=condition=Complete", TIMEOUT)
            self.wait_ready()


def test_a_rendered_chart_starts_changes_and_never_formats_twice(rig):
    rig.tag(rig.goosefs_image(), "localhost/goosefs:rendered")
    with Rendered(rig, {"master": {"replicas": 3}}) as release:
        release.write("/data/file", "only cached", "-Dgoosefs.user.file.writetype.default=MUST_CACHE")
        before = release.permissions("/data")
        first = release.values
        release.upgrade({"image": {"tag": "rendered"}, "namespaces": {"data": {"owner": "bob", "mode": "0777"}}})
        assert release.permissions("/data")[:2] == ["drwxrwxrwx", "bob"]
        release.values = first
        release.upgrade()
        eventually(lambda: release.permissions("/data") == before, WAIT_SECONDS, "the earlier permissions")
        assert release.goosefs("fs", "cat", "/data/file") == "only cached"

        # With a new key, the two empty volumes would form a new cluster.
        release.scale_masters(0)
        for ordinal in (0, 1):
            release.empty_volume(ordinal)
        release.kubectl("delete", "secret", f"{release.name}-cluster-key")
        assert_no_key_is_created(release)

        # Release 0.3.0 leaves neither the marks nor this ConfigMap.
        release.kubectl("annotate", "pvc", "--all", "goosefs.io/used-")
        release.kubectl("delete", "configmap", f"{release.name}-installed")
        assert_no_key_is_created(release)


def assert_no_key_is_created(release):
    release.kubectl("delete", "jobs", "--all", "--cascade=foreground", TIMEOUT)
    release.upgrade(wait=False)
    hook = "--selector=app.kubernetes.io/component=credentials"
    release.kubectl("wait", "jobs", hook, "--for=condition=Failed", TIMEOUT)
    assert "restore the Secret" in release.hook_log("credentials")
    assert "cluster-key" not in release.kubectl("get", "secrets")
