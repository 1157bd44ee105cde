"""A `goosefs local` process with a CLI runner and the official Python client."""

import getpass
import subprocess

import goosefs

from conftest import Local
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY, clean_environment

COMMAND_SECONDS = 180
# Keeps `ns create` from recording the endpoint in the servers' environment.
UNRECORDED_ENDPOINT = "--attribute=goosefs.underfs.s3.endpoint="
# In this environment, a master of a test build reuses a store's response for 10 s instead of a second or two. The
# pauses of a busy machine then add no request.
LONG_WINDOWS = {"GOOSEFS_TEST_LONG_WINDOWS": "1"}
LONG_WINDOW_SECONDS = 10


class Cluster(Local):
    """Changes to `overrides` (settings), `environment` and `binary` take effect at the next start."""

    def __init__(self, directory, settings=(), environment=(), binary=None, arguments=()):
        super().__init__(directory)
        self.binary = binary or self.binary
        self.arguments = list(arguments)
        self.overrides = dict(settings)
        self.environment = clean_environment() | {"GOOSEFS_CONF_DIR": str(self.directory)} | dict(environment)
        self._clients = []
        self._commands = []

    def start(self):
        return self.serve(["local", "--dir", self.directory, *self.arguments], self.settings() | self.overrides)

    def restart(self):
        """Kills the server with SIGKILL and starts it on the same directory and ports."""
        self.kill()
        self.start()

    def output(self):
        """Returns the server's log."""
        return (self.directory / "output.log").read_text(errors="replace")

    def mount(self, name, uri, endpoint, *flags):
        """Creates the namespace `/name` over an S3 URI."""
        self.cli("ns", "create", name, uri, *store_flags(endpoint), *flags)

    def spawn(self, *arguments, user=None, environment=(), text=True):
        """Starts a CLI command with piped streams, and returns its `Popen`."""
        environment = self.environment | {"GOOSEFS_MASTER_ADDR": self.address} | dict(environment)
        if user:
            environment["GOOSEFS_AUTH_USERNAME"] = user
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        process = subprocess.Popen([self.binary, *map(str, arguments)], env=environment, text=text, **pipes)
        self._commands.append(process)
        return process

    def run(self, *arguments, input=None, **options):
        """Runs a CLI command that may fail, and returns its `CompletedProcess`."""
        process = self.spawn(*arguments, **options)
        stdout, stderr = process.communicate(input, COMMAND_SECONDS)
        return subprocess.CompletedProcess(process.args, process.returncode, stdout, stderr)

    def cli(self, *arguments, **options):
        """Runs a CLI command that must succeed, and returns its standard output."""
        done = self.run(*arguments, **options)
        assert done.returncode == 0, f"{arguments} exited with {done.returncode}: {done.stderr}"
        return done.stdout

    def client(self, properties=()):
        """Returns an official Python client with default settings, apart from `properties`."""
        # Where $USER is not set, as in many containers, the client would call itself "unknown".
        defaults = {"goosefs.master.rpc.addresses": self.address, "goosefs.security.login.username": getpass.getuser()}
        properties = defaults | dict(properties)
        self._clients.append(goosefs.Goosefs(goosefs.Config(self.address, properties=properties)))
        return self._clients[-1]

    def close_clients(self) -> None:
        """Closes the Python clients, and kills the commands that are still running."""
        try:
            while self._clients:
                self._clients.pop().close()
        finally:
            for process in self._commands:
                process.kill()
                process.wait()
            self._commands.clear()

    def close(self):
        try:
            self.close_clients()
        finally:
            if self.process:
                self.process.kill()
                self.process.wait()


def store_flags(endpoint):
    """Returns the flags of `ns create` for a test server."""
    return [
        *("--attribute", f"goosefs.underfs.s3.endpoint={endpoint}"),
        *("--attribute", f"goosefs.underfs.s3.region={REGION}"),
        *("--attribute", "goosefs.underfs.s3.disable.dns.buckets=true"),
        *("--secret", f"s3a.accessKeyId={ACCESS_KEY}"),
        *("--secret", f"s3a.secretKey={SECRET_KEY}"),
    ]
