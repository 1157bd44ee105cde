"""rclone with a full VFS cache in front of the remote bucket."""

from pathlib import Path

from bench import daemon
from bench.harness import Run
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY


def mount(run: Run, path: Path, *flags: str) -> int:
    """Mounts the bucket at `path`, and returns the daemon's process id."""
    return daemon.mount(run, mount_command(run, path, *flags), path)


def mount_command(run: Run, path: Path, *flags: str) -> list[str]:
    return _command(run, ["mount", f":s3:{run.bucket.name}", str(path), f"--cache-dir={path}-cache", *flags])


def serve_s3(run: Run, port: int, *flags: str) -> int:
    """Serves the store's buckets with the store's credentials, and returns the server's process id."""
    arguments = ["serve", "s3", ":s3:", f"--addr=127.0.0.1:{port}", f"--auth-key={ACCESS_KEY},{SECRET_KEY}"]
    arguments += [f"--cache-dir={run.directory}/{port}-cache", *flags]
    return daemon.start(run, _command(run, arguments), lambda: daemon.listens(port))


def _command(run: Run, arguments: list[str]) -> list[str]:
    command = [daemon.program("GOOSEFS_TEST_RCLONE"), *arguments, "--config=", "--quiet", "--vfs-cache-mode=full"]
    command += ["--use-server-modtime", "--s3-provider=Minio", f"--s3-region={REGION}"]
    command += [f"--s3-endpoint={run.remote.endpoint}", f"--s3-access-key-id={ACCESS_KEY}"]
    return [*command, f"--s3-secret-access-key={SECRET_KEY}"]
