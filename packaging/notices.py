"""usage: notices.py CARGO_DENY CRATE

Prints THIRD-PARTY-NOTICES for the program that a crate of the workspace builds. `./x notices` runs this.
cargo-deny finds the dependencies and their licences. The texts come from their sources and from the Rust toolchain.
"""

import html
import json
import re
import subprocess
import sys
from dataclasses import dataclass, field
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

NOTICE_NAME = re.compile(r"((un)?licen[cs]es?|copying|copyright|notice|authors|patents)\b", re.IGNORECASE)
# These files cover programs that are not linked, or offer the GPL as an alternative to a licence that is included.
UNUSED_FILES = {
    "librocksdb-sys": ["rocksdb/COPYING", "*/COPYING.AGPLv3", "*/COPYING.GPLv2"],
    "lz4-sys": ["liblz4/contrib/*", "liblz4/examples/*", "liblz4/programs/*", "liblz4/tests/*"],
    "zstd-sys": ["zstd/COPYING"],
}
# RocksDB's own copyright, and the notices of the xxHash and PerconaFT that it includes, are only in comments.
COMMENTED_FILES = {
    "librocksdb-sys": [
        "rocksdb/include/rocksdb/db.h",
        "rocksdb/util/xxhash.h",
        "rocksdb/util/xxph3.h",
        "rocksdb/utilities/transactions/lock/range/range_tree/lib/locktree/locktree.h",
    ],
}
COPYRIGHT_LINE = re.compile(r"Copyright (?:\([cC]\)|©|\d{4}).*")
COPYRIGHT_PLACEHOLDER = re.compile(r"^Copyright .*<year>.*", re.MULTILINE)
NO_NOTICE_REQUIRED = {"0BSD", "CC0-1.0"}
# A shorter file only refers to a licence, as a symbolic link does after it was published as a file.
SHORTEST_LICENCE_CHARACTERS = 500
RULE = "=" * 100
INTRODUCTION = """\
THIRD-PARTY NOTICES

GooseFS is licensed under Apache-2.0. This file lists the third-party software that this program contains or is built
with, followed by the licences and notices of that software. A crate's entry covers the C and C++ libraries in its
sources. Where a component offers the GPL as one of several licences, GooseFS uses it under another of them.
"""


@dataclass
class Component:
    name: str
    licence: str
    origin: str
    # Maps the name of each notice to its text.
    notices: dict[str, str]
    # Only a crate without a licence text of its own has these.
    copyrights: list[str] = field(default_factory=list)


def output(*command: str) -> str:
    return subprocess.check_output(command, text=True)


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace").strip("\n")


def crates(cargo_deny: str, root: str, standard_texts: Path) -> list[Component]:
    """Returns the crates outside the workspace that the crate `root` depends on."""
    packages = json.loads(output("cargo", "metadata", "--locked", "--format-version=1"))["packages"]
    [manifest] = [package["manifest_path"] for package in packages if package["name"] == root and not package["source"]]
    listing = output(cargo_deny, "--locked", "--manifest-path", manifest, "list", "--format=json", "--layout=crate")
    by_id = {"{name} {version} {source}".format_map(package): package for package in packages}
    return [
        crate(by_id[crate_id], entry["licenses"], standard_texts)
        for crate_id, entry in sorted(json.loads(listing).items())
        if " path+" not in crate_id
    ]


def crate(package: dict[str, Any], licences: list[str], standard_texts: Path) -> Component:
    name = "{name} {version}".format_map(package)
    source = Path(package["manifest_path"]).parent
    notices = notice_files(source, UNUSED_FILES.get(package["name"], []))
    # Some crates are published without the text of their licence.
    own_texts = [text for file, text in notices.items() if NOTICE_NAME.match(file)]
    has_licence_text = any(len(text) >= SHORTEST_LICENCE_CHARACTERS for text in own_texts)
    copyrights = []
    if not has_licence_text and NO_NOTICE_REQUIRED.isdisjoint(licences):
        texts = [standard_texts / f"{licence}.txt" for licence in licences]
        standard = {f"standard text of {text.stem}": standard_text(text) for text in texts if text.exists()}
        if not standard:
            sys.exit(f"{name} has no licence file, and {standard_texts} has no text for its licences {licences}")
        notices |= standard
        copyrights = copyright_lines(package, source)
    for file in COMMENTED_FILES.get(package["name"], []):
        notices[file] = copyright_comments(source / file)
    origin = package["repository"] or f"the crate {package['name']}"
    if package["authors"]:
        origin += ", by " + ", ".join(package["authors"])
    return Component(name, package["license"] or " AND ".join(licences), origin, notices, copyrights)


def standard_text(path: Path) -> str:
    """Returns a licence that several crates can share, without its placeholder for one crate's copyright."""
    return COPYRIGHT_PLACEHOLDER.sub("(Each crate's entry above has its copyright line.)", read(path))


def copyright_lines(package: dict[str, Any], source: Path) -> list[str]:
    """Returns the copyright lines of a crate's root module and README, or else one that names its authors."""
    files = [*source.glob("src/lib.rs"), *source.glob("README.md")]
    stated = {line.strip() for file in files for line in COPYRIGHT_LINE.findall(read(file))}
    holders = ", ".join(package["authors"]) or f"the authors of {package['name']}"
    return sorted(stated) or [f"Copyright (c) {holders}"]


def notice_files(source: Path, unused: list[str]) -> dict[str, str]:
    """Returns the licences and notices at any depth of `source`, except those that match a pattern in `unused`."""
    notices = {}
    for path in sorted(source.rglob("*")):
        file = path.relative_to(source).as_posix()
        is_notice = NOTICE_NAME.match(path.name) or path.parent.name == "LICENSES"
        is_used = not any(fnmatch(file, pattern) for pattern in unused)
        if is_notice and is_used and path.is_file() and path.suffix != ".rs":
            notices[file] = read(path)
    return notices


def copyright_comments(path: Path) -> str:
    """Returns the comments of a C or C++ file that have a copyright notice."""
    comments: list[str] = re.findall(r"/\*.*?\*/|(?://[^\n]*\n)+", read(path), re.DOTALL)
    notices = [comment.strip("\n") for comment in comments if "Copyright" in comment]
    if not notices:
        sys.exit(f"{path} has no copyright notice; update COMMENTED_FILES in {__file__}")
    return "\n\n".join(notices)


def runtimes(rust_documents: Path) -> list[Component]:
    """Returns the libraries that the compilers link into a program."""
    page = read(rust_documents / "COPYRIGHT-library.html").partition("<body>")[2]
    text = html.unescape(re.sub(r"<[^>]*>", "", page))
    lines = [line.strip() for line in text.splitlines()]
    rust_notices = {"COPYRIGHT-library.html": re.sub(r"\n{3,}", "\n\n", "\n".join(lines)).strip()}
    gcc_files = ["GPL-3.0-or-later.txt", "GCC-exception-3.1.txt"]
    return [
        Component(
            name="The Rust standard library " + output("rustc", "--version").split()[1],
            licence="MIT OR Apache-2.0",
            origin="https://github.com/rust-lang/rust, by The Rust Project Developers",
            notices=rust_notices,
        ),
        Component(
            name="The GCC runtime libraries (libgcc, and libstdc++ for C++ code)",
            licence="GPL-3.0-or-later WITH GCC-exception-3.1",
            origin="https://gcc.gnu.org, by the Free Software Foundation, Inc.",
            notices={file: read(rust_documents / "licenses" / file) for file in gcc_files},
        ),
    ]


def render(components: list[Component]) -> str:
    """Lists the components, and then each distinct text once, below the names of the components that have it."""
    parts = [INTRODUCTION]
    users: dict[str, list[str]] = {}
    for component in components:
        parts.append(f"{component.name}\n    Licence: {component.licence}\n    From: {component.origin}")
        parts += [f"    {line}" for line in component.copyrights]
        for file, text in component.notices.items():
            users.setdefault(text, []).append(f"{component.name}: {file}")
    for text, names in users.items():
        parts.append("\n".join(["", RULE, *names, RULE, "", text]))
    return "\n".join(parts) + "\n"


def main(cargo_deny: str, root: str) -> None:
    rust_documents = Path(output("rustc", "--print=sysroot").strip(), "share/doc/rust")
    if not (rust_documents / "COPYRIGHT-library.html").exists():
        sys.exit(f"{rust_documents} lacks the standard library's notices; install Rust with rustup")
    components = crates(cargo_deny, root, rust_documents / "licenses") + runtimes(rust_documents)
    sys.stdout.buffer.write(render(components).encode())


if __name__ == "__main__":
    main(*sys.argv[1:])
