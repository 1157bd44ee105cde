"""The quick comparison: its arguments, its ratios, its baseline, and its floors as real clients see them."""

import contextlib
import os
import random
import subprocess
import sys

import pytest
from botocore.exceptions import ClientError

from bench import baseline
from bench.__main__ import parse_options
from bench.catalog import Selection
from bench.harness import BASELINE_VARIABLE, Run
from bench.peers.results import Entry, Result, Sample
from bench.peers.system import Work
from bench.quick.figures import figures
from bench.quick.rows import ROWS
from bench.quick.systems import FLOOR_BUCKET, Floor
from fuse.mount import why_unavailable

DATA = random.Random(0).randbytes(3_000_000)


@pytest.fixture
def floor():
    with contextlib.ExitStack() as cleanup:
        system = Floor(Run(cleanup))
        system.start()
        yield system


def test_only_names_rows_and_there_are_ten_rounds():
    options = parse_options("--quick --only stat-32,s3-small --only direct-fuse --against HEAD".split())
    assert options.selections == [Selection("quick", ["stat-32", "s3-small", "direct-fuse"])]
    assert options.rounds == 10
    assert parse_options(["--quick"]).selections == [Selection("quick", [])]


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ("--quick --only peers", "no row `peers`"),
        ("--quick --against /no/goosefs", "neither a file nor a commit"),
        ("--quick --profile", "one row"),
        ("--only wire --profile", "--quick --only ROW"),
        ("--qui", "abbreviated"),
    ],
)
def test_a_bad_argument_names_the_cause(capsys, arguments, cause):
    with pytest.raises(SystemExit):
        parse_options(arguments.split())
    assert cause in capsys.readouterr().err


def test_a_ratio_compares_the_calls_of_one_round():
    def entry(calls, *seconds):
        return Entry([Sample(calls, took, took / 2, 0, 0, 0, 0) for took in seconds])

    result = Result(
        "", {"GooseFS": entry(1, 1, 4, 2), "the floor": entry(4, 1, 4, 2), "the baseline": entry(1, 2, 2, 4)}
    )
    time, cpu = figures("read", result, call_bytes=1 << 29)
    assert time.measured == "4 s per GiB; 0.50× (0.50× to 2.00×) the baseline; 4.00× the floor"
    assert cpu.measured.startswith("2 s per GiB; 0.50×")


def test_a_commit_is_built_once_with_this_profile_and_never_mixed_with_another_build(tmp_path, monkeypatch):
    checkout = tmp_path / "checkout"
    target = tmp_path / "target"
    checkout.mkdir()
    # The commits lack the profile.
    script = """
        git init -q
        echo '[workspace]\nmembers = ["goosefs", "hadoop", "bench"]\nresolver = "3"' >Cargo.toml
        for name in goosefs hadoop bench; do
            mkdir -p $name/src
            echo "[package]\nname = '$name'\nedition = '2024'" >$name/Cargo.toml
            echo 'fn main() { print!("first {}", cfg!(debug_assertions)); }' >$name/src/main.rs
        done
        cargo generate-lockfile --offline
        git config user.name test; git config user.email test@example.com
        commit() { git add .; git commit --no-gpg-sign -m .; }
        commit; sed -i s/first/second/ goosefs/src/main.rs; commit
        sed -i s/second/edited/ goosefs/src/main.rs
        mkdir .cargo
        echo '[profile.tune]\ninherits = "release"' >.cargo/config.toml
        cargo build --profile tune --target-dir ../target
    """
    subprocess.run(["sh", "-ec", script], cwd=checkout, check=True)
    status = subprocess.check_output(["git", "status", "--porcelain"], cwd=checkout)

    def build(name):
        return baseline.build(checkout, target, baseline.find_commit(checkout, name))

    second = build("HEAD")
    first = build("HEAD~")
    assert subprocess.check_output([first]) == subprocess.check_output([second.with_name("bench")]) == b"first false"
    assert subprocess.check_output([second]) == b"second false"
    assert subprocess.check_output([target / "tune/goosefs"]) == b"edited false"
    assert subprocess.check_output(["git", "status", "--porcelain"], cwd=checkout) == status
    (target / "baselines/work/source/Cargo.toml").unlink()
    assert build("HEAD") == second
    assert not (target / "baselines/work/source/Cargo.toml").exists()


def test_boto3_reads_objects_and_ranges_from_the_static_server(floor):
    (floor.files / "a b&é").write_bytes(DATA)
    (floor.files / "empty").touch()
    s3 = floor.endpoint.client()

    def get(key, **options):
        return s3.get_object(Bucket=FLOOR_BUCKET, Key=key, **options)["Body"].read()

    assert s3.head_object(Bucket=FLOOR_BUCKET, Key="a b&é")["ContentLength"] == len(DATA)
    assert get("a b&é") == DATA
    assert get("empty") == b""
    for header, expected in {"5-9": DATA[5:10], "-8": DATA[-8:], "70-": DATA[70:], "9-9000000": DATA[9:]}.items():
        assert get("a b&é", Range=f"bytes={header}") == expected
    with pytest.raises(ClientError, match="InvalidRange"):
        get("a b&é", Range="bytes=3000000-")
    with pytest.raises(ClientError, match="NoSuchKey"):
        get("missing")


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ({}, ["a-b", "a/1", "a/2<", "a/c/3", "ab/4"]),
        ({"Delimiter": "/"}, ["a-b", "a/", "ab/"]),
        ({"Prefix": "a/", "Delimiter": "/"}, ["a/1", "a/2<", "a/c/"]),
        ({"Prefix": "a/c"}, ["a/c/3"]),
        ({"StartAfter": "a/2<"}, ["a/c/3", "ab/4"]),
        ({"Prefix": "missing/"}, []),
    ],
)
def test_boto3_lists_the_static_server_in_pages(floor, query, expected):
    for key in ["a/1", "a/2<", "a/c/3", "a-b", "ab/4"]:
        (floor.files / key).parent.mkdir(exist_ok=True)
        (floor.files / key).touch()
    pages = floor.endpoint.client().get_paginator("list_objects_v2").paginate(Bucket=FLOOR_BUCKET, MaxKeys=2, **query)
    assert sorted(pages.search("[Contents[].Key, CommonPrefixes[].Prefix][]")) == expected


@pytest.mark.skipif(bool(why_unavailable()), reason=why_unavailable() or "")
def test_the_memory_mount_serves_a_tree_that_is_no_longer_on_the_disk(floor):
    mount = floor.client(Work.FUSE_READ).mount
    (floor.files / "d").mkdir()
    for number in range(300):
        (floor.files / f"d/{number}").write_bytes(DATA[:number])
    (floor.files / "d/large").write_bytes(DATA)
    assert (mount / "d").is_dir()
    (floor.files / "d").rename(floor.files.with_name("gone"))
    subprocess.run(["diff", "--recursive", floor.files.with_name("gone"), mount / "d"], check=True)
    assert not (mount / "d/missing").exists()


def run_quick(baseline_binary, *arguments):
    command = [sys.executable, "-m", "bench.quick", "--shrink=64", "--rounds=2", *arguments]
    environment = os.environ | {BASELINE_VARIABLE: baseline_binary, "PYTHONPATH": os.pathsep.join(sys.path)}
    return subprocess.run(command, env=environment, capture_output=True, text=True)


@pytest.mark.full
@pytest.mark.minio
def test_every_row_runs_against_a_baseline():
    done = run_quick(os.environ["GOOSEFS_BIN"], *(f"--row={name}" for name in ROWS))
    assert done.returncode == 0, done.stderr
    assert done.stderr.count("the baseline") == 2 * (len(ROWS) - done.stderr.count("skipped: "))


@pytest.mark.full
@pytest.mark.minio
def test_a_baseline_that_fails_fails_the_run():
    done = run_quick("/bin/false", "--row=stat-32")
    assert done.returncode == 1
    assert "RuntimeError: the baseline failed" in done.stderr
