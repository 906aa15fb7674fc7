"""Hosts that can switch between versions of Stead, for upgrade tests of locked rings.

A locked ring is a cluster that accepts only changes that are signed with an operator's key.
"""

import json
import os
import socket
import subprocess

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.released.releases import STEAD, extract_release, write_python_wrapper
from tests.support.supervisor.real_supervisor import install_package, run_supervisor
from tests.support.waiting import until

CURRENT = "present"


class Installations(dict):
    """A mapping from a Stead version to its Python interpreter, installed on first use."""

    def __init__(self, directory):
        self._directory = directory

    def __missing__(self, version):
        code = PROJECT if version == CURRENT else extract_release(version, self._directory)
        self[version] = write_python_wrapper(code, self._directory / f"python-{version}")
        return self[version]


class Machine:
    """A root directory, with the version and the supervisor that it currently runs."""

    def __init__(self, path, pythons, stack, peer=None):
        self.root, self._pythons, self._stack = Root(path), pythons, stack
        self.key = peer.key if peer else generate_ring_key("prod", "20260101000000")
        self.address = f"127.0.0.1:{free_port()}"
        self.options = ["--own-user", "--no-mdns", "--http-disable"]
        self.options.append(f"--listen-gossip={self.address}")
        if peer:
            self.options.append(f"--peer={peer.address}")
        KeyCache.choose(self.root, {}).store(self.key)

    def install(self, *names):
        for name in names:
            install_package(self.root, f"t/{name}/1/20260101000000")

    def boot(self, version, *options):
        self.version = version
        options = (*self.options, f"--hostname={self.root.path.name}", *options)
        self.host = self._stack.enter_context(
            run_supervisor(self.root, *options, stead=(self._pythons[version], *STEAD))
        )

    def fail_to_boot(self, version):
        """Start a supervisor whose gossip port is taken, and stop it when it has reported that."""
        log = self.root.path / "failure.log"
        with socket.create_server(("127.0.0.1", 0)) as taken, log.open("w") as output:
            port = str(taken.getsockname()[1])
            command = [self._pythons[version], *STEAD, "sup", "run", f"--root={self.root.path}"]
            command += [*self.options, f"--listen-gossip=127.0.0.1:{port}"]
            with subprocess.Popen(command, stdout=output, stderr=output) as holder:
                try:
                    until(
                        "the supervisor reports the port conflict",
                        lambda: port in log.read_text(),
                        details=log.read_text,
                    )
                finally:
                    holder.terminate()

    def run(self, *arguments, version=None, code=0, **env):
        return self.run_command(*arguments, version=version, code=code, **env).stdout

    def run_command(self, *arguments, version=None, code=0, **env):
        """Run the CLI of `version`, or of the supervisor's, and return the completed process."""
        result = subprocess.run(
            [self._pythons[version or self.version], *STEAD, *arguments],
            env={**os.environ, **env, "STEAD_ROOT": str(self.root.path)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=180,
            check=False,
        )
        assert result.returncode == code, result.stdout + result.stderr
        return result

    def switch(self, version, *, client=None, code=0):
        """Run `sup upgrade` to `version` with the CLI of version `client`, and expect `code`."""
        python = f"--python={self._pythons[version]}"
        self.run("sup", "upgrade", python, version=client or version, code=code)
        if not code:
            self.version = version

    def until_serving(self, name, word):
        path = self.root.service(name) / "config/service.json"
        self.host.until(
            f"{name} serves {word}",
            lambda: (
                json.loads(path.read_text())["word"] == word
                and self.host.service_status(name)["ready"]
            ),
        )
