"""A host, a client or a depot with Stead 0.4.0 is refused, and nothing changes."""

import json
import os
import re
import subprocess
from contextlib import ExitStack, contextmanager

import pytest

from hart.ident import Ident
from hart.root import Root
from hart.target import host_target
from steadlib.errors import EXIT_DIFFERS, ConflictError, FormatError, ServiceError
from tests.support.released.locked_hosts import CURRENT, Installations, Machine
from tests.support.released.releases import PREVIOUS, STEAD, TOO_OLD
from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.supervisor.real_depot import depot
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

REFUSED = ConflictError.exit_code
RELEASE = "t/web/1/20260101000000"
FILE = """
hosts = { new = ["web"] }
service.web = { ident = "t/web", roles = ["web"] }
config."web.default".word = "changed"
secret.login = { keys = ["web.default:password"], generate = true }
"""


@pytest.fixture(scope="module")
def pythons(tmp_path_factory):
    return Installations(tmp_path_factory.mktemp("code"))


@pytest.fixture
def launch(tmp_path, pythons):
    (tmp_path / "fleet.toml").write_text(FILE)
    with ExitStack() as stack:

        def launch(name, version, peer=None):
            machine = Machine(tmp_path / name, pythons, stack, peer)
            machine.install("web", "db")
            machine.boot(version)
            return machine

        yield launch


def assert_refused(machine, *arguments, version=None, code=REFUSED):
    result = machine.run_command(*arguments, version=version, code=code)
    assert "through 0.5.0" in result.stderr
    return result.stderr


def list_documents(machine):
    return [
        row["key"]
        for prefix in ("group/", "ring/fleet", "ring/lock")
        for row in machine.host.send_command("ring records", prefix=prefix)["rows"]
    ]


def test_a_member_keeps_serving_and_is_named_until_its_upgrade(launch, tmp_path, monkeypatch):
    new = launch("new", CURRENT)
    old = launch("old", TOO_OLD, peer=new)
    for machine in (new, old):
        machine.host.load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
    pid = old.host.service_status("web")["pid"]
    new.host.until(
        "both members are known",
        lambda: new.host.send_command("deploy status")["groups"][0]["members"] == 2,
    )
    documents = list_documents(new)

    assert re.search(r"host old .*runs Stead 0\.4\.0", new.run("ring", "status"))
    operators = OperatorAccounts(tmp_path / "people", monkeypatch)
    for command in (
        ("apply", tmp_path / "fleet.toml", "--yes"),
        ("config", "apply", "web.default", "word=changed"),
        ("ring", "lock", operators.write_file("ann")),
    ):
        assert "host old" in assert_refused(new, *command)
    assert list_documents(new) == documents

    old.switch(PREVIOUS)
    old.switch(CURRENT)
    new.host.until("the upgrade is known", lambda: "0.4.0" not in new.run("ring", "status"))
    assert old.host.service_status("web")["pid"] == pid
    new.run("config", "apply", "web.default", "word=changed")
    old.until_serving("web", "changed")


def test_a_fleet_names_a_host_that_returns_with_the_old_version(launch, tmp_path):
    new = launch("new", CURRENT)
    old = launch("old", PREVIOUS, peer=new)
    new.host.until("both have joined", lambda: "old" in new.run("ring", "members"))
    file = tmp_path / "fleet.toml"
    text = FILE.partition("config.")[0].replace("new =", 'old = ["web"], new =')
    file.write_text(text.replace("roles =", "disposable-data = true, roles ="))
    new.run("apply", file, "--yes", "--wait=0")
    old.until_serving("web", "first")
    pid = old.host.service_status("web")["pid"]
    old.switch(TOO_OLD)
    new.host.until(
        "the status names the host",
        lambda: "older than 0.5.0" in new.run("fleet", "status", "--json"),
    )
    new.run("fleet", "status", "--check", code=EXIT_DIFFERS)
    assert old.host.service_status("web")["pid"] == pid


def test_a_supervisor_is_neither_changed_nor_upgraded(launch, tmp_path, pythons):
    old = launch("old", TOO_OLD)
    old.host.load("t/db")
    status = old.host.send_command("sup status")
    (tmp_path / "host.toml").write_text('[service.web]\nident = "t/web"\n')
    for command in (
        ("sup", "upgrade", f"--python={pythons[CURRENT]}"),
        ("svc", "load", "t/web"),
        ("apply", tmp_path / "host.toml", "--yes"),
        ("apply", tmp_path / "fleet.toml", "--yes"),
    ):
        assert_refused(old, *command, version=CURRENT)
    assert old.host.send_command("sup status") == status
    assert [row["service"] for row in old.host.send_command("status")] == ["db"]


def test_a_client_can_neither_apply_a_fleet_file_nor_downgrade_a_host(launch, tmp_path, pythons):
    new = launch("new", CURRENT)
    pid, documents = new.host.send_command("sup status")["pid"], list_documents(new)
    assert_refused(new, "apply", tmp_path / "fleet.toml", "--yes", version=TOO_OLD)
    downgrade = ("sup", "upgrade", f"--python={pythons[TOO_OLD]}")
    assert_refused(new, *downgrade, version=TOO_OLD, code=ServiceError.exit_code)
    assert (new.host.send_command("sup status")["pid"], list_documents(new)) == (pid, documents)


def run(python, *arguments, env):
    command = [python, *STEAD, *map(str, arguments)]
    environ = {**os.environ, **env}
    return subprocess.run(command, env=environ, capture_output=True, text=True, check=False)


def test_a_depot_refuses_a_client(tmp_path, pythons):
    with depot(tmp_path / "depot") as server:
        server.publish(RELEASE, both=True)
        root = Root(tmp_path / "host")
        server.install_key_in(root)
        env = {**server.env, "STEAD_ROOT": str(root.path)}
        artifact = server.build_root.path / Ident.parse(RELEASE).archive_name(str(host_target()))
        for command in (("pkg", "install", "t/web"), ("pkg", "upload", artifact)):
            result = run(pythons[TOO_OLD], *command, env=env)
            assert result.returncode == FormatError.exit_code, result.stderr
            assert "through 0.5.0" in result.stderr
        assert not root.package(Ident.parse(RELEASE)).exists()
        assert run(pythons[PREVIOUS], "pkg", "install", "t/web", env=env).returncode == 0


@contextmanager
def serve_depot(python, directory):
    """Run a depot, and yield the environment of its clients."""
    env, log = {"STEAD_ROOT": str(directory / "root")}, directory / "depot.log"
    token = json.loads(
        run(python, "depot", "token", "create", "--account=me", "--json", env=env).stdout
    )
    command = [python, *STEAD, "depot", "serve", "--port=0"]
    with (
        log.open("w") as output,
        subprocess.Popen(command, env=os.environ | env, stdout=output, stderr=output) as process,
    ):
        try:
            until("the depot serves", lambda: re.search(r"http://[\w.:]+", log.read_text()))
            url = re.search(r"http://[\w.:]+", log.read_text())[0]
            yield {**env, "STEAD_DEPOT_URL": url, "STEAD_TOKEN": token["token"]}
        finally:
            process.terminate()


@pytest.mark.parametrize(("version", "code"), [(TOO_OLD, REFUSED), (PREVIOUS, 0)])
def test_a_client_changes_only_a_supported_depot(version, code, tmp_path, pythons):
    with serve_depot(pythons[version], tmp_path) as env:
        result = run(pythons[CURRENT], "origin", "create", "t", env=env)
        assert (result.returncode, "through 0.5.0" in result.stderr) == (code, code == REFUSED)
        is_created = run(pythons[version], "origin", "info", "t", env=env).returncode == 0
        assert is_created == (code == 0)
