"""Builds the commit that `--against` names, once, with the profile `tune`.

The commits share one source directory and one target directory, so a second baseline recompiles only what differs.
They do not share this build's target directory, because cargo would take their crates for ours.
"""

import os
import shutil
import subprocess
import sys
import zlib
from pathlib import Path

import extras

PROFILE = "tune"
PROGRAMS = ("goosefs", "bench")
# The same packages as in `./x`, so that the dependencies have the same features.
PACKAGES = ("goosefs", "hadoop", "bench")


def find_commit(checkout: Path, name: str) -> str | None:
    command = ["git", "rev-parse", "--verify", "--quiet", "--end-of-options", f"{name}^{{commit}}"]
    return subprocess.run(command, cwd=checkout, capture_output=True, text=True).stdout.strip() or None


def build(checkout: Path, target: Path, commit: str) -> Path:
    """Returns the commit's `goosefs`, with its `bench` beside it."""
    config = checkout / ".cargo/config.toml"
    compiler = subprocess.run(["rustc", "--version"], stdout=subprocess.PIPE, check=True).stdout
    settings = config.read_bytes() + compiler + os.environ.get("RUSTFLAGS", "").encode()
    home = target / "baselines"
    programs = home / f"{commit[:12]}-{zlib.crc32(settings):08x}"
    with extras.locked(home):
        if not programs.is_dir():
            print(f"building {commit[:12]} once, into {programs}", file=sys.stderr)
            work = home / "work"
            if not work.is_dir():
                _start_from_copy(target / PROFILE, work)
            _check_out(checkout, commit, work)
            cargo = ["cargo", "build", "--locked", f"--config={config}", f"--profile={PROFILE}"]
            cargo += [f"--package={name}" for name in PACKAGES] + [f"--bin={name}" for name in PROGRAMS]
            # A later compiler finds more cases of a denied lint.
            manifest = work / "source/Cargo.toml"
            manifest.write_text(manifest.read_text().replace('= "deny"', '= "warn"'))
            subprocess.run([*cargo, f"--target-dir={work / 'target'}"], cwd=work / "source", check=True)
            (work / "programs").mkdir(exist_ok=True)
            for name in PROGRAMS:
                shutil.copy(work / "target" / PROFILE / name, work / "programs")
            (work / "programs").rename(programs)
    return programs / "goosefs"


def _start_from_copy(output: Path, work: Path) -> None:
    """Copies the compiled dependencies. Our own crates are compiled again, because their sources will be newer."""
    partial = work.with_suffix(".partial")
    shutil.rmtree(partial, ignore_errors=True)
    (partial / "source").mkdir(parents=True)
    if output.is_dir():
        ignored = shutil.ignore_patterns("incremental", "*.rcgu.o")
        shutil.copytree(output, partial / "target" / PROFILE, symlinks=True, ignore=ignored)
    partial.rename(work)


def _check_out(checkout: Path, commit: str, work: Path) -> None:
    """Writes only the files that differ from the previous baseline. The checkout's own index is not touched."""
    command = ["git", f"--work-tree={work / 'source'}", "read-tree", "--reset", "-u", commit]
    subprocess.run(command, cwd=checkout, env=os.environ | {"GIT_INDEX_FILE": str(work / "index")}, check=True)
