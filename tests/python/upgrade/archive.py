"""The fixture archives: `crates/goosefs/tests/fixtures/<release>/<family>-<kind>.tar.gz`.

An archive holds the directories of a cluster that was killed, its under stores, and the values that the release
reported. The family `features` has the state of feature levels up to 12. The family `secured` has that of levels 13 to
15, some of which needs TLS, `teams` that of levels 16 to 23, `zones` that of level 24, and `claims` that of level 25.
Each of the two `PARTS` has all the state of its family. The families `mount` and `hosts` have no parts. Each is the
home directory of a user of `goosefs mount`, and that of `hosts` is shared by two hosts. Each other family holds one of
the situations in `upgrade.situations`.
"""

import json
import subprocess
from pathlib import Path
from typing import Any

FIXTURES = Path(__file__).resolve().parents[3] / "crates/goosefs/tests/fixtures"
BYTES_MAX = 200_000

# A single master with each metastore, a master in ZooKeeper mode, and a backup in place of the master's directories.
KINDS = ("ROCKS", "HEAP", "SHARED", "BACKUP")
SECURED_KINDS = ("ROCKS", "HEAP")
TEAMS_KINDS = ("ROCKS", "HEAP", "BACKUP")
ZONES_KINDS = ("ROCKS", "HEAP")
CLAIMS_KINDS = ("SHARED", "HEAP")
# How the mount of a store has ended.
MOUNT_KINDS = ("UNMOUNTED", "KILLED")
HOSTS_KIND = "UNMOUNTED"
# These record behaviour that later releases lack.
EARLY_FAMILIES = {
    **dict.fromkeys(["gateway", "small_files", "rights", "unevictable"], ("ROCKS",)),
    **dict.fromkeys(["state_dir", "never_uploaded"], ("UNMOUNTED",)),
}
# The kinds of each family.
FAMILIES: dict[str, tuple[str, ...]] = {
    "features": KINDS,
    "secured": SECURED_KINDS,
    "teams": TEAMS_KINDS,
    "zones": ZONES_KINDS,
    "claims": CLAIMS_KINDS,
    "mount": MOUNT_KINDS,
    "hosts": (HOSTS_KIND,),
    "interrupted": ("ROCKS",),
    "cached": ("UNMOUNTED",),
    "put_back": ("UNMOUNTED",),
    **EARLY_FAMILIES,
}
# The first namespace was filled before the last checkpoint, and the second after it.
PARTS = ("checkpoint", "journal")

STORES = "stores"
BACKUP = "metadata.bak"
EXPECTED = "expected.json"
EXCLUDED = ("./*.log", "logs", "./ufs", "./tls", "./*-site.properties")

USER = "ann"
# The smallest part that another may follow. It compresses to a few kilobytes.
FIRST_PART = b"part" * (5 << 18)
CENTURY = "36500d"

Json = dict[str, Any]


def path(release: str, kind: str, family: str = "features") -> Path:
    return FIXTURES / release / f"{family}-{kind}.tar.gz"


def releases(family: str = "features") -> list[str]:
    return sorted({archive.parent.name for archive in FIXTURES.glob(f"*/{family}-*.tar.gz")})


def metastore(kind: str) -> dict[str, str]:
    """Returns the setting that selects the metastore of a kind of archive."""
    return {"goosefs.master.metastore": "HEAP" if kind == "HEAP" else "ROCKS"}


def pack(directory: Path, expected: Json, archive: Path, excluded: tuple[str, ...] = ()) -> None:
    (directory / EXPECTED).write_text(json.dumps(expected, indent=1, sort_keys=True))
    archive.parent.mkdir(parents=True, exist_ok=True)
    # The POSIX format keeps nanoseconds, which are part of a local file's fingerprint.
    options = ["--format=posix", "--owner=0", "--group=0", "--numeric-owner", "--sort=name", "--sparse"]
    options += ["--no-wildcards-match-slash", *(f"--exclude={pattern}" for pattern in EXCLUDED + excluded)]
    if (directory / BACKUP).exists():
        options += ["--exclude=./journal", "--exclude=./metastore"]
    subprocess.run(["tar", *options, "-czf", archive, "-C", directory, "."], check=True)
    size = archive.stat().st_size
    assert size <= BYTES_MAX, f"{archive} has {size} bytes; the limit is {BYTES_MAX}"


def unpack(archive: Path, directory: Path) -> Json:
    """Extracts an archive, and returns the expected values of each part."""
    subprocess.run(["tar", "--no-same-owner", "-xzpf", archive, "-C", directory], check=True)
    expected: Json = json.loads((directory / EXPECTED).read_text())
    return expected
