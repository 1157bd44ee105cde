"""The files that a restore has lost can be listed, exported and dropped."""

import json
import random
import re

import pytest

from conftest import eventually, get
from restore.conftest import BLOCK_BYTES, WORKERS

# With this many blocks, a file is practically never on one worker alone.
BLOCKS = 20


def content(seed, length=BLOCKS * BLOCK_BYTES - 12_345):
    return random.Random(seed).randbytes(length)


def quarantine(site, *words):
    return site.attempt("fsadmin", "quarantine", *words)


def export(site, directory, *selection):
    done = quarantine(site, "export", "--json", "--to", directory, *selection)
    return done.returncode, json.loads(done.stdout)


def blocks_by_worker(entries, file):
    return {entry["worker"]: entry["blockIndexes"] for entry in entries if entry["file"] == file}


def file_ids(entries):
    """Returns the ids in the order in which the files were created."""
    return sorted({entry["file"] for entry in entries}, key=lambda file: int(file.removeprefix("file-")))


def block_files(site, file):
    """Returns the workers' data files of a file, by block index."""
    container = int(file.removeprefix("file-")) >> 24
    paths = [path for worker in WORKERS for path in (site.directory / worker).glob(f"**/{container:010x}-*.data")]
    return {int(path.name[11:17], 16): path for path in paths}


def test_lost_files_are_exported_and_dropped_while_the_cache_keeps_serving(site, tmp_path):
    kept, stored, first, second, small = content(0), content(1), content(2), content(3), b"small"
    site.write("/kept", kept)
    site.write("/stored", stored, "CACHE_THROUGH")
    backup = site.back_up()
    site.write("/first", first)
    site.write("/second", second)
    (site.directory / "ufs" / "small").write_bytes(small)
    site.run("fs", "ls", "-f", "/")
    site.run("fs", "load", "/small")
    site.restore(backup)

    entries = site.quarantined()
    first_id, second_id, small_id = file_ids(entries)
    held = blocks_by_worker(entries, first_id)
    assert set(held) == {site.address(worker) for worker in WORKERS}
    assert sorted(sum(held.values(), [])) == list(range(BLOCKS))
    assert sum(entry["bytes"] for entry in entries) == len(first) + len(second) + len(small)
    known = {(entry["file"], entry["state"], entry["namespace"], entry["storeKey"]) for entry in entries}
    assert known == {
        (first_id, "cache-only", "/", None),
        (second_id, "cache-only", "/", None),
        (small_id, "cached", "/", "small"),
    }
    assert re.search(rf"{small_id} +0 +5B +cached +/ +small\n", quarantine(site, "ls").stdout)
    doctor = site.attempt("fsadmin", "doctor", "quarantine")
    assert doctor.returncode == 1 and "quarantine export" in doctor.stdout

    rescued = tmp_path / "rescued"
    status, report = export(site, rescued, first_id)
    assert status == 0 and report["complete"] and report["files"][0]["hasEnd"]
    assert [path.name for path in rescued.iterdir()] == [first_id]
    assert (rescued / first_id).read_bytes() == first and (rescued / first_id).stat().st_mode & 0o777 == 0o600

    # A worker that dies fails the export, which leaves nothing behind.
    site.kill_worker("second")
    status, report = export(site, rescued, second_id)
    assert status == 1 and site.address("second") in report["files"][0]["error"]
    assert [path.name for path in rescued.iterdir()] == [first_id]
    site.restart_worker("second")
    assert site.quarantined() == entries

    (rescued / first_id).write_bytes(b"edited")
    done = quarantine(site, "export", "--to", rescued, "--all")
    assert done.returncode == 1 and f"{first_id} exists" in done.stderr
    assert "further blocks may have followed" in done.stdout
    files = {path.name: path.read_bytes() for path in rescued.iterdir()}
    assert files == {first_id: b"edited", second_id: second, small_id: small}

    # Neither a non-superuser, a missing selection nor a list with a live file removes anything.
    stranger = {"goosefs.security.login.username": "nobody"}
    for words in [["ls"], ["export", "--to", tmp_path / "stolen", second_id], ["drop", "--all"]]:
        done = site.attempt("fsadmin", "quarantine", *words, settings=stranger)
        assert done.returncode != 0 and "superuser" in done.stderr
    assert not (tmp_path / "stolen").exists()
    assert "--all" in quarantine(site, "drop").stderr
    assert "not a file id" in quarantine(site, "drop", str(int(first_id.removeprefix("file-")) + 1)).stderr
    live_id = str(json.loads(site.run("fs", "stat", "--json", "/kept"))["fileId"])
    for words in [["drop", first_id, live_id], ["export", "--to", rescued, live_id]]:
        done = quarantine(site, *words)
        assert done.returncode == 1 and f"file-{live_id} is not quarantined" in done.stderr
    assert site.quarantined() == entries

    dropped = json.loads(site.run("fsadmin", "quarantine", "drop", "--json", first_id))
    assert dropped == {"blocks": BLOCKS, "bytes": len(first), "complete": True, "warnings": []}
    assert file_ids(site.quarantined()) == [second_id, small_id] and len(block_files(site, second_id)) == BLOCKS
    assert f"Dropped {BLOCKS + 1} quarantined block(s)" in site.run("fsadmin", "quarantine", "drop", "--all")
    site.run("fsadmin", "doctor")
    eventually(lambda: not block_files(site, first_id) and not block_files(site, second_id))
    site.restart_worker("worker")
    assert site.quarantined() == []

    assert site.read("/kept") == kept and site.read("/stored") == stored

    def store_requests(worker):
        page = get(site.ports_of[worker][1], "/metrics/prometheus")
        return re.findall(r"^\w*store_?requests\S* (\d+)$", page, re.MULTILINE | re.IGNORECASE)

    # A restarted worker shows a namespace's counters only after its next heartbeat.
    eventually(lambda: all(map(store_requests, WORKERS)), what="the counters")
    assert {count for worker in WORKERS for count in store_requests(worker)} == {"0"}

    def audited_drops():
        lines = [json.loads(line) for line in (site.directory / "master0.audit").read_text().splitlines()]
        drops = [line for line in lines if line["operation"] == "DropQuarantined"]
        return {(line["user"] == "nobody", line["result"] == "OK", line.get("fileIds")) for line in drops}

    expected = {(True, False, None), (False, True, first_id.removeprefix("file-")), (False, True, None)}
    eventually(lambda: expected <= audited_drops())


def test_export_states_the_gaps_and_writes_only_verified_bytes(site, tmp_path):
    data, piece = content(4), 64 << 10
    backup = site.back_up()
    site.write("/lost", data)
    site.restore(backup)
    [file] = file_ids(site.quarantined())
    paths = block_files(site, file)
    with open(paths[2], "r+b") as block:
        block.seek(3 * piece + 10)
        block.write(b"corruption")

    def block(index):
        return data[index * BLOCK_BYTES : (index + 1) * BLOCK_BYTES]

    expected = {f"{file}.block-{index}": block(index) for index in range(BLOCKS)}
    expected[f"{file}.block-2"] = block(2)[: 3 * piece]
    expected[f"{file}.block-2.offset-{4 * piece}"] = block(2)[4 * piece :]
    status, report = export(site, tmp_path / "corrupt", file)
    assert status == 1 and not report["complete"]
    assert report["files"][0]["missingRanges"] == [{"block": 2, "offset": 3 * piece, "bytes": piece}]
    assert {path.name: path.read_bytes() for path in (tmp_path / "corrupt").iterdir()} == expected

    for worker in WORKERS:
        site.kill_worker(worker)
    for path in paths[5].parent.glob(f"{paths[5].stem}.*"):
        path.unlink()
    for worker in WORKERS:
        site.restart_worker(worker)
    site.quarantined()
    done = quarantine(site, "export", "--to", tmp_path / "gaps", file)
    assert done.returncode == 1 and f"{file} has gaps" in done.stdout and "Missing blocks: 5\n" in done.stdout
    assert f"Missing or corrupt in block 2: bytes {3 * piece}-{4 * piece - 1}\n" in done.stdout
    del expected[f"{file}.block-5"]
    assert {path.name: path.read_bytes() for path in (tmp_path / "gaps").iterdir()} == expected
    site.run("fsadmin", "quarantine", "drop", "--all")
    site.run("fsadmin", "doctor")


@pytest.mark.full
def test_drop_survives_a_failover_and_names_a_worker_that_is_away(site):
    backup = site.back_up()
    site.write("/first", content(5))
    site.write("/second", content(6))
    site.restore(backup)
    site.add_master(1)
    site.add_master(2)
    first, second = file_ids(site.quarantined())

    # The worker is down when the leader accepts the command, and that leader never delivers it.
    leader = site.leader()
    site.kill_worker("second")
    drop = site.spawn("drop", site.command(["fsadmin", "quarantine", "drop", first], "fsadmin"))
    eventually(lambda: len(block_files(site, first)) < BLOCKS)
    site.kill(leader)
    site.leader()
    site.restart_worker("second")
    assert drop.wait(90) == 0, drop.log.read_text()
    assert file_ids(site.quarantined()) == [second]

    site.kill_worker("second")
    done = quarantine(site, "drop", "--all")
    assert done.returncode == 1 and site.address("second") in done.stderr and "repeat the command" in done.stderr
    site.restart_worker("second")
    site.run("fsadmin", "quarantine", "drop", "--all")
    assert site.quarantined() == []


@pytest.mark.full
def test_files_that_were_written_between_restores_of_one_backup_are_all_quarantined(site):
    backup = site.back_up()
    site.restore(backup)
    # Each restore skips a random range of ids, so the next one has an even chance of ending below this one.
    for count in range(1, 6):
        site.write("/between", b"lost")
        site.restore(backup)
        eventually(lambda count=count: len(file_ids(site.quarantined())) == count, 60, "the lost files")
    assert quarantine(site, "drop", "--all").returncode == 0
    assert site.quarantined() == []
