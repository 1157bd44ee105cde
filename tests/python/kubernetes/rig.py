"""The Kubernetes cluster of rig.sh.

GOOSEFS_TEST_RIG names the directory in which `./x` has installed it. To reuse a cluster that you have started with
`rig.sh up`, also set GOOSEFS_TEST_RIG_ATTACH=1.
"""

import contextlib
import fcntl
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

REPOSITORY = Path(__file__).parents[3]
CHART = REPOSITORY / "packaging/helm/goosefs"
NODE = "node1"
NODE_IP = "10.244.0.1"
WAIT_SECONDS = 600


def build_image(*arguments: object) -> None:
    """Builds the image of the binary under test, without the JAR and the wheel."""
    subprocess.run(
        [REPOSITORY / "x", "image", "--no-clients", *map(str, arguments)], check=True, stdout=subprocess.DEVNULL
    )


class CommandFailed(AssertionError):
    """The message holds the command's output."""


class Rig:
    """The cluster, as seen from one of its nodes. The first node runs the control plane."""

    def __init__(self, directory: Path, number: int = 1) -> None:
        self.directory = directory
        self.number = number
        self.name = f"node{number}"

    def script(self, *arguments: object, stdin: str | None = None, check: bool = True) -> str:
        """Runs a verb of rig.sh, and returns its standard output."""
        done = subprocess.run(
            [Path(__file__).with_suffix(".sh"), *map(str, arguments)],
            input=stdin or "",
            env=os.environ | {"RIG_DIR": str(self.directory), "NODE": str(self.number)},
            cwd=REPOSITORY,
            capture_output=True,
            text=True,
            timeout=2 * WAIT_SECONDS,
        )
        if check and done.returncode:
            raise CommandFailed(f"{arguments} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def run(self, *command: object, stdin: str | None = None, check: bool = True) -> str:
        """Runs a command on the node, which sees the host's files outside /run, /var/lib and /var/log."""
        return self.script("run", *command, stdin=stdin, check=check)

    def kubectl(self, *arguments: object, stdin: str | None = None, check: bool = True) -> str:
        return self.run("kubectl", *arguments, stdin=stdin, check=check)

    def helm(self, *arguments: object, stdin: str | None = None, check: bool = True) -> str:
        return self.run("helm", *arguments, stdin=stdin, check=check)

    @contextlib.contextmanager
    def background(self, log: Path, *command: object) -> Iterator[None]:
        """Runs a server on the node."""
        pid = self.run("sh", "-c", '"$@" </dev/null >"$0" 2>&1 & echo $!', log, *command).strip()
        try:
            yield
        finally:
            self.run("kill", pid, check=False)

    def image(self, name: str, rootfs: Path, *entrypoint: str) -> str:
        """Loads a directory as an image, and returns its reference."""
        self.script("image", name, rootfs, *entrypoint)
        return f"localhost/{name}:test"

    def goosefs_image(self) -> str:
        """Loads the image of the binary under test, unless the node has it, and returns its reference."""
        reference = f"localhost/goosefs:{Path(os.environ['GOOSEFS_BIN']).stat().st_mtime_ns:x}"
        if reference not in self.run("ctr", "images", "ls", "--quiet").split():
            with tempfile.TemporaryDirectory() as directory:
                build_image("--tag", reference, "--out", f"{directory}/image.tar")
                self.script("load", f"{directory}/image.tar")
        return reference

    def tag(self, reference: str, alias: str) -> None:
        self.run("ctr", "images", "tag", "--force", reference, alias)

    @contextlib.contextmanager
    def second_node(self) -> Iterator["Rig"]:
        """Adds a node with the images that this one has now, and removes it afterwards."""
        node = Rig(self.directory, 2)
        try:
            node.join()
            yield node
        finally:
            node.halt()
            self.kubectl("delete", "node", node.name, "--ignore-not-found")
            self.kubectl("delete", "pods", "--all-namespaces", f"--field-selector=spec.nodeName={node.name}", "--force")
            node.script("down")

    def join(self) -> None:
        """Boots a further node. After `halt`, it still has its disk."""
        self.script("join")

    def halt(self) -> None:
        """Cuts the node's power: its processes, mounts, /run and network vanish at once."""
        self.script("halt")


@contextlib.contextmanager
def started() -> Iterator[Rig]:
    """Starts the cluster. Other processes that need it wait until this one has finished."""
    rig = Rig(Path(os.environ["GOOSEFS_TEST_RIG"]))
    if os.environ.get("GOOSEFS_TEST_RIG_ATTACH"):
        yield rig
        return
    with open(rig.directory / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        # A killed test run may have left its cluster behind.
        rig.script("down")
        try:
            rig.script("up")
            yield rig
        finally:
            rig.script("down")
