"""Which commands use the fleet of the current directory."""

import os
from contextlib import nullcontext
from unittest.mock import patch

import click
import pytest

from depot.client.command_options import create_depot_client
from stead.cli.fleet import routing
from stead.cli.fleet_commands import CommandLine, find_scope
from stead.cli.fleet_selection import run_for_fleet
from steadlib.cli.console import hint_rewriters
from steadlib.cli.invocation import DepotAccess, Invocation
from tests.support.errors import raises_error

FILE = """
fleet.name = "shop"
hosts."me@a" = ["depot"]
environments.staging.hosts."me@b" = ["depot"]
"""


@pytest.fixture
def route(tmp_path, monkeypatch):
    """Return a function that says which part of which fleet a command line would connect to."""
    connections = []

    def connect_supervisors(fleet, *_, is_per_host):
        connections.append((fleet.name, "host" if is_per_host else "ring"))
        return nullcontext(routing.Route())

    def connect_depot(fleet, **_):
        connections.append((fleet.name, "depot"))
        return nullcontext()

    def run(line, *variables):
        environ = dict(variable.partition("=")[::2] for variable in variables if variable)
        with patch.dict(os.environ, environ, clear=True):
            run_for_fleet(line.split(), lambda *_: 0, lambda _: 0)
        return connections.pop() if connections else None

    (tmp_path / ".git").mkdir()
    (tmp_path / "fleet.toml").write_text(FILE)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("stead.cli.fleet_selection.DEFAULT_SUPERVISOR_DIR", tmp_path / "none")
    monkeypatch.setattr(routing, "connect_supervisors", connect_supervisors)
    monkeypatch.setattr(routing, "connect_depot", connect_depot)
    for stream in ("messages", "data"):  # A command replaces them.
        monkeypatch.setattr(hint_rewriters, stream, str)
    return run


@pytest.mark.parametrize(
    ("line", "variable", "scope"),
    [
        ("rollout status", "STEAD_DEPOT_URL", "ring"),
        ("--on app1 svc run-once job -- --root", "", "host"),
        ("pkg upload a.hart --root=x", "STEAD_ROOT", "depot"),
        ("rollout status", "STEAD_ROOT", None),
        ("rollout status", "STEAD_SUP_URL", None),
        ("rollout status --root=x", "", None),
        ("rollout status -h", "", None),
        ("--on https://app1 svc status", "", None),
        ("pkg upload a.hart", "HAB_BLDR_URL", None),
        ("pkg upload a.hart -uhttp://other", "", None),
        ("pkg build", "", None),
        ("pkg install a.hart", "", None),
        ("apply other.toml", "", None),
        ("--on", "", None),
    ],
)
def test_an_explicit_destination_takes_precedence(route, line, variable, scope):
    assert route(line, variable and f"{variable}=x") == (scope and ("shop", scope))


@pytest.mark.parametrize(
    ("line", "variable"),
    [
        ("--env staging rollout status", ""),
        ("-e staging --on b rollout status", ""),
        ("rollout status --env=staging", ""),
        ("rollout status -e fleet.toml:staging", ""),
        ("rollout status", "STEAD_ENV=staging"),
        ("rollout status --env staging", "STEAD_ENV=production"),
        ("rollout status --env staging", "STEAD_SUP_URL=x"),
        ("status --env staging", ""),
    ],
)
def test_a_selected_environment_takes_precedence_over_variables(route, line, variable):
    assert route(line, variable) == ("shop-staging", "ring")


def test_an_unknown_environment_does_not_fall_back_to_production(route):
    with raises_error("not_found", thing="fleet.toml"):
        route("rollout status --env stagign")


@pytest.mark.parametrize("command", ["svc exec", "ring key list", "sup uninstall"])
def test_a_command_for_this_machine_refuses_an_environment(route, command):
    with raises_error("usage", thing=f"stead {command}"):
        route(f"--env staging {command}")
    assert route(command, "STEAD_ENV=staging") is None


@pytest.mark.parametrize("line", ["svc exec web grep -e x", "svc run-once job -- --env x"])
def test_another_programs_option_selects_no_environment(line):
    command = CommandLine.parse(line.split())
    assert command.split_selector() == (command, "")


@pytest.mark.parametrize("text", ["[", "fleet = 1", "[hosts.a]\nport = 1", "other = 1"])
def test_another_tools_file_is_ignored(route, tmp_path, text):
    (tmp_path / "fleet.toml").write_text(text)
    assert route("rollout status") is None


def test_a_local_supervisor_takes_precedence():
    line = CommandLine.parse(["svc", "status"])
    assert not find_scope(line, {}, has_local_supervisor=True, is_explicit=False)
    assert find_scope(line, {}, has_local_supervisor=True, is_explicit=True) == "host"


def test_the_fleets_token_goes_to_no_other_depot():
    invocation = Invocation(depot=DepotAccess("https://127.0.0.1:1", "secret"))
    with click.Context(click.Command("upload"), obj=invocation):
        assert create_depot_client(None, None).has_token
        assert not create_depot_client("https://127.0.0.1:2", None).has_token
