"""The number of store requests for the Hadoop client's calls."""

from hadoop import junit
from stores.cluster import Cluster
from stores.proxy import Proxy


def test_a_task_commit_asks_once_whether_its_target_exists(cluster: Cluster, proxy: Proxy) -> None:
    junit.run(["RequestsTest"], {"uri": f"gfs://{cluster.address}/", "directory": "/data"})
    assert len(proxy.requests("HeadObject", "taskCommit/task")) == 1
    assert len(proxy.requests("CopyObject", "taskCommit/task/part")) == 1
