"""Runs the commands of docs/operate/teams.md, and checks what each user can do afterwards."""

import os
import re
import shutil
import subprocess
from pathlib import Path

from conftest import eventually
from security.credentials import TOKEN_FILE
from stores.s3 import ACCESS_KEY, SECRET_KEY

PAGE = Path(__file__).parents[3] / "docs/operate/teams.md"


def test_the_manual_gives_two_teams_and_a_guest_their_prefixes(start_secured, bucket, tmp_path):
    cluster = start_secured()
    steps = re.findall(r"^```sh\n(.*?)^```", PAGE.read_text(), re.M | re.S)
    (tmp_path / "goosefs").symlink_to(shutil.which(cluster.binary))
    (tmp_path / "lake.keys").write_text(f"s3a.accessKeyId={ACCESS_KEY}\ns3a.secretKey={SECRET_KEY}\n")
    names = ["alice", "amir", "bob", "guest"]
    users = {name: cluster.user_with({TOKEN_FILE: tmp_path / f"{name}.token"}) for name in names}

    def run_step(user):
        script = steps.pop(0).replace("company-lake", bucket.name)
        script = script.replace("https://s3.example.com", bucket.server.endpoint)
        environment = user.site.environment | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
        return subprocess.check_output(["bash", "-ec", script], cwd=tmp_path, env=environment, text=True, timeout=180)

    def readers(key):
        return {name for name in names if users[name].run("fs", "cat", f"/lake/{key}").returncode == 0}

    def writers(prefix):
        results = {name: users[name].run("fs", "copyFromLocal", PAGE, f"/lake/{prefix}{name}") for name in names}
        return {name for name, result in results.items() if result.returncode == 0}

    bucket.put_many(dict.fromkeys(["risk/day=1/part-0", "risk/salaries.csv", "hr/contracts", "top"], b"old"))
    for _ in range(3):
        run_step(cluster.admin)
    bucket.put_many(dict.fromkeys(["risk/day=2/part-0", "ads/clicks"], b"new"))
    for day in ["risk/day=1/", "risk/day=2/"]:
        assert readers(f"{day}part-0") == {"alice", "amir", "guest"}
        assert writers(day) == {"alice", "amir"}
        assert readers(f"{day}amir") == {"alice", "amir", "guest"}
    assert readers("ads/clicks") == writers("ads/") == {"bob"}
    assert readers("hr/contracts") == readers("top") == writers("") == set()

    run_step(users["alice"])
    users["amir"].cli("fs", "rm", "--goosefsOnly", "/lake/risk/salaries.csv")
    assert readers("risk/salaries.csv") == {"alice"}
    assert writers("risk/reports/") == {"alice", "amir"}
    assert readers("risk/reports/amir") == set(names)
    assert "bob" not in readers("risk/day=1/part-0")

    assert "lake" in run_step(cluster.admin)
    run_step(cluster.admin)
    eventually(lambda: readers("risk/day=1/part-0") == {"alice"}, 60, "the end of two users' access")
    assert not steps
