"""Apply fleet files to a simulated fleet."""

import json
import os
import tomllib
from unittest.mock import patch

import pytest

import stead
from stead.apply.ring import Ring
from supervisor.api.commands.configuration.config_secret import name_secret_in_use
from supervisor.fleet.messages import PublishFleet
from supervisor.model.secrets import sealed
from tests.support.sim.fleet.change_outcomes import VALIDATING_HOOKS
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.locked_ring import list_documents

PROPERTIES = {"port": {"type": "integer"}, "token": {"type": "string", "secret": True}}
SCHEMA = {
    "config.schema.json": json.dumps({"additionalProperties": True, "properties": PROPERTIES})
}


def launch(fleet):
    fleet.publish("t/web/1", VALIDATING_HOOKS)
    fleet.publish("t/db/1", SCHEMA)
    fleet.add_hosts(2)
    fleet.wait(5)


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        launch(fleet)
        yield fleet


@pytest.fixture
def environ(monkeypatch):
    """Return variables that commands get, although the simulator clears their environment."""
    variables, main = {}, stead.main
    monkeypatch.setattr(stead, "main", lambda args: os.environ.update(variables) or main(args))
    return variables


def apply(fleet, text, *options, code=0, on=()):
    result = fleet.hosts[0].stead(*on, "apply", "-", *options, stdin=text)
    assert result.returncode == code, result.stdout + result.stderr
    return result


def plan(fleet, text):
    steps = json.loads(apply(fleet, text, "--dry-run", "--json", code=12).stdout)["steps"]
    return {f"{step['act']} {step['subject']}": step for step in steps}


def refuse(fleet, text, code, *arguments, **options):
    """Assert that applying a file fails and publishes nothing, and return the result."""
    documents = list_documents(fleet.hosts[0])
    with patch("sys.argv", ["stead", *arguments]):  # Errors look for --json there.
        result = apply(fleet, text, *arguments, code=code, **options)
    assert list_documents(fleet.hosts[0]) == documents
    return result


def interrupt(fleet, monkeypatch, text, *arguments, is_published):
    """Press Ctrl-C just before or just after the publication."""
    send = Ring.send

    def send_and_interrupt(ring, request, **options):
        if not isinstance(request, PublishFleet) or request.dry_run:
            return send(ring, request, **options)
        if is_published:
            send(ring, request, **options)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(Ring, "send", send_and_interrupt)
        apply(fleet, text, "--yes", *arguments, code=130)


def read_status(fleet):
    result = fleet.hosts[0].stead("fleet", "status")
    return " ".join((result.stdout + result.stderr).split())


def get_password(fleet):
    """Return the password, which all running services must share."""
    (password,) = {item.config["password"] for item in fleet.processes if item.ended_at is None}
    assert password not in ("", "none")
    return password


def add_host(fleet):
    host = fleet.add_host()
    fleet.wait(5)
    return host


def create_token(fleet, environ):
    arguments = ("sup", "token", "create", "--name", "ci", "--role", "administer")
    environ["STEAD_SUP_TOKEN"] = run(fleet.hosts[0], *arguments).strip()
    fleet.wait(5)


def read_stored_config(fleet, group):
    """Return a group's configuration without its package's defaults."""
    facts = fleet.hosts[0].send_command("fleet inspect")["groups"][group]
    return tomllib.loads(facts["config"])


def find_secret(host, group, key):
    """Return the version of a secret that the fleet declares, or None if that is not stored."""
    name = name_secret_in_use(host.internals, group, key)
    return sealed.get_stored_secret(host.internals.records, group, name)


def read_declared_secret(host, group, key):
    internals = host.internals
    name = name_secret_in_use(internals, group, key)
    return sealed.read(internals.records, internals.ring.identity.key, f"{group}/{name}")
