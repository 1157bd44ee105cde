"""`python -m goosefs_io run` starts a program with accelerated `s3://` paths."""

import itertools
import os
import re
import sys

from . import _report
from ._acceleration import export
from ._cluster import Cluster

USAGE = """usage: python -m goosefs_io run (SCRIPT | -m MODULE | -c CODE) [ARGUMENT ...]

Runs a program whose s3:// reads through s3fs and pandas come from the GooseFS cache.
GOOSEFS_MASTER_ADDR or the site file names the cluster. Your own `goosefs mount` of a bucket is found by itself."""
# The flags with which an interpreter does not load `_startup/sitecustomize.py`.
ISOLATING_FLAG = re.compile(r"-[bBdiOPqRsuvx]*[EIS]")


def main() -> None:
    match sys.argv[1:]:
        case ["-h" | "--help"] | ["run", "-h" | "--help"]:
            print(USAGE)
        case ["run", *program] if program:
            export(Cluster.of("", None))
            interpreter_flags = sys.orig_argv[1 : -len(sys.argv) - 1]
            if _is_isolated([*interpreter_flags, *program]):
                print(
                    "goosefs_io: the cache will serve nothing, because -E, -I and -S ignore the launcher; "
                    "remove the flag, or call goosefs_io.accelerate()",
                    file=sys.stderr,
                )
            else:
                _report.begin()
            os.execv(sys.executable, [sys.executable, *interpreter_flags, *program])
        case _:
            print(USAGE, file=sys.stderr)
            sys.exit(2)


def _is_isolated(arguments: list[str]) -> bool:
    flags = itertools.takewhile(
        lambda argument: argument.startswith("-") and argument[:2] not in ("-c", "-m"), arguments
    )
    return bool(sys.flags.ignore_environment) or any(map(ISOLATING_FLAG.match, flags))


if __name__ == "__main__":
    main()
