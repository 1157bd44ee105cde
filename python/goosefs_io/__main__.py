"""`python -m goosefs_io run` starts a program with accelerated `s3://` paths."""

import os
import sys

from ._acceleration import export
from ._cluster import Cluster

USAGE = """usage: python -m goosefs_io run (SCRIPT | -m MODULE | -c CODE) [ARGUMENT ...]

Runs a program whose s3:// reads through fsspec come from the GooseFS cache.
GOOSEFS_MASTER_ADDR or the site file names the cluster."""


def main() -> None:
    match sys.argv[1:]:
        case ["-h" | "--help"] | ["run", "-h" | "--help"]:
            print(USAGE)
        case ["run", *program] if program:
            export(Cluster.of("", None))
            interpreter_flags = sys.orig_argv[1 : -len(sys.argv) - 1]
            os.execv(sys.executable, [sys.executable, *interpreter_flags, *program])
        case _:
            print(USAGE, file=sys.stderr)
            sys.exit(2)


if __name__ == "__main__":
    main()
