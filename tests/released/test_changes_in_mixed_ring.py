"""Test rollouts and rollbacks in a ring (cluster) that mixes two versions of Stead.

One supervisor runs the current code and the other runs the previous release. Each test runs twice,
so that each version sends the commands once.
"""

import json
import os
import subprocess
from contextlib import ExitStack

import pytest

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from steadlib.errors import ServiceError
from tests.support.ports import free_port
from tests.support.released import releases
from tests.support.supervisor.real_supervisor import (
    DEFAULT_TOML,
    STEAD,
    config_template,
    install_package,
    run_supervisor,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

GROUP = "web.default"
FIRST, GOOD, BAD = (f"t/web/{number}/20260101000000" for number in (1, 2, 3))
FILES = {
    "default.toml": DEFAULT_TOML + 'password = "none"\n',
    "config/service.json": config_template(
        ', "release": "{{pkg.ident}}", "password": {{toJson cfg.password}}'
    ),
}
WAIT = ("--wait", "120")


class MixedRing:
    """One member of each version. Commands go through the client and supervisor of `sender`."""

    def __init__(self, hosts, sender, program):
        self.hosts, self._sender, self.program = hosts, sender, program

    def run(self, *arguments, stdin="", code=0, **env):
        result = subprocess.run(
            [*self.program, *arguments],
            env={**os.environ, **env, "STEAD_ROOT": str(self._sender.root.path)},
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == code, result.stderr
        return result.stdout

    def until_all(self, what, condition):
        for host in self.hosts:
            host.until(what, lambda host=host: condition(host))

    def until_serving(self, **values):
        """Wait until the service has restarted with these configuration values on every host."""

        def is_serving(host):
            path = host.root.path / "svc/web/config/service.json"
            marker = host.root.path / "svc/web/data/up"
            return (
                values.items() <= json.loads(path.read_text()).items()
                and marker.stat().st_mtime >= path.stat().st_mtime
                and host.service_status("web")["ready"]
            )

        self.until_all(f"the service uses {values}", is_serving)


@pytest.fixture(params=["new", "old"])
def ring(request, tmp_path, strategy):
    python = releases.write_python_wrapper(
        releases.extract_release(releases.PREVIOUS, tmp_path), tmp_path / "python"
    )
    programs = {"new": STEAD, "old": (python, *releases.STEAD)}
    ports = {name: free_port() for name in programs}
    key, hosts = generate_ring_key("prod", "20260101000000"), {}
    with ExitStack() as stack:
        for name, program in programs.items():
            root = Root(tmp_path / name)
            KeyCache.choose(root, {}).store(key)
            install_package(root, FIRST, files=FILES)
            options = ["--own-user", "--no-mdns", f"--hostname={name}"]
            options += [f"--listen-gossip=127.0.0.1:{ports[name]}"]
            options += [f"--peer=127.0.0.1:{ports['new']}"]
            hosts[name] = stack.enter_context(run_supervisor(root, *options, stead=program))
            hosts[name].load("t/web", strategy=strategy, policy={"min_healthy_time": "1s"})
        ring = MixedRing(list(hosts.values()), hosts[request.param], programs[request.param])
        ring.until_all(
            "the health-check period has passed",
            lambda host: host.service_status("web")["has_served"],
        )
        ring.until_all(
            "both members are known",
            lambda host: host.send_command("deploy status")["groups"][0]["members"] == 2,
        )
        yield ring
        assert [host.send_command("ring conflicts") for host in ring.hosts] == [[], []]


@pytest.mark.parametrize("strategy", ["rolling"])
def test_rollouts_and_rollbacks_complete(ring):
    for host in ring.hosts:
        install_package(host.root, GOOD, files=FILES)
        install_package(host.root, BAD, files={**FILES, "hooks/run": "#!/bin/sh\nexit 1\n"})
    ring.run("config", "apply", GROUP, "word=good")
    ring.run("rollout", "start", GROUP, "--release", GOOD, *WAIT)
    ring.until_serving(release=GOOD, word="good")
    ring.run("rollout", "start", GROUP, "--release", BAD, *WAIT, code=ServiceError.exit_code)
    ring.until_serving(release=GOOD, word="good")
    ring.run("config", "apply", GROUP, "word=regretted")
    ring.until_serving(word="regretted")
    ring.run("rollout", "rollback", GROUP, *WAIT)
    ring.until_serving(release=GOOD, word="good")


@pytest.mark.parametrize("strategy", ["rolling", "none"])
def test_configurations_secrets_files_and_restarts_complete(ring, tmp_path):
    ring.run("config", "apply", GROUP, "word=good")
    ring.until_serving(word="good")
    ring.run("config", "apply", GROUP, "crash=true", code=ServiceError.exit_code)
    ring.until_serving(word="good", crash=False)

    for password in ("first secret", "second secret"):
        ring.run("config", "apply", "--secret", GROUP, "password", "--for=new,old", stdin=password)
        ring.until_serving(password=password)

    (tmp_path / "motd").write_text("hello")
    ring.run("file", "upload", GROUP, str(tmp_path / "motd"))
    ring.until_all(
        "the host has the file",
        lambda host: (host.root.path / "svc/web/files/motd").read_text() == "hello",
    )

    pids = {host: host.service_status("web")["pid"] for host in ring.hosts}
    token = ring.run("sup", "token", "create", "--role", "operate").strip()
    ring.until_all("the host has the token", lambda host: host.send_command("sup token list"))
    ring.run("--on", "all", "svc", "restart", "web", STEAD_SUP_TOKEN=token)
    assert all(host.service_status("web")["pid"] not in (pid, None) for host, pid in pids.items())
    ring.until_serving(word="good", password=password)
