"""Which commands use the fleet of the current directory."""

import pytest

from depot.client.command_options import create_depot_client
from depot.client.default_depot import DefaultDepot, use_default_depot
from stead.cli.fleet_commands import parse_fleet_command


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
def test_an_explicit_destination_takes_precedence(line, variable, scope):
    command = parse_fleet_command(line.split(), {variable: "x"}, has_local_supervisor=False)
    assert (command and command.scope) == scope


def test_a_local_supervisor_takes_precedence():
    assert parse_fleet_command(["svc", "status"], {}, has_local_supervisor=True) is None


def test_the_fleets_token_goes_to_no_other_depot():
    with use_default_depot(DefaultDepot("https://127.0.0.1:1", "secret")):
        assert create_depot_client(None, None).has_token
        assert not create_depot_client("https://127.0.0.1:2", None).has_token
