"""Commands in the directory of a fleet file."""

import click
import pytest

from depot.client.command_options import create_depot_client
from stead.cli.fleet.routing import connect_depot
from stead.cli.fleet.services import choose_process
from stead.files.destination import read_fleet
from stead.files.env_option import Selector
from stead.hosts.preflight import OUTPUT_PREFIX
from stead.hosts.ssh import Ssh
from stead.targets.ssh.client import SshClient
from stead.targets.ssh.command_routing import list_service_hosts
from stead.targets.ssh.connections import Connections
from steadlib.cli.invocation import Invocation
from steadlib.errors import LimitError
from steadlib.limits import CONTROL_FRAME_MAX


def read(tmp_path, text):
    (tmp_path / "fleet.toml").write_text(text)
    return read_fleet(Selector(str(tmp_path / "fleet.toml")))


def run_with(depot):
    return click.Context(click.Command("upload"), obj=Invocation(depot=depot))


@pytest.mark.parametrize(("own_port", "has_token"), [(1, True), (2, False)])
def test_a_named_fleet_overrides_the_users_depot_but_gets_only_its_own_token(
    tmp_path, monkeypatch, own_port, has_token
):
    monkeypatch.setenv("STEAD_TOKEN", "mine")
    monkeypatch.setenv("STEAD_DEPOT_URL", f"https://127.0.0.1:{own_port}")
    fleet = read(tmp_path, 'fleet.depot = "https://127.0.0.1:1"')
    with connect_depot(fleet, is_explicit=True) as depot, run_with(depot):
        client = create_depot_client(None, None)
    assert (client.url, client.has_token) == ("https://127.0.0.1:1/v1", has_token)


def test_no_host_gets_an_oversized_request(tmp_path, monkeypatch):
    monkeypatch.setattr(Connections, "log_in", lambda *_: pytest.fail("it has logged in"))
    fleet = read(tmp_path, 'fleet.name = "shop"\n[hosts]\n"me@a" = []')
    request = {"command": "config apply", "body": bytes(CONTROL_FRAME_MAX)}
    with Connections(fleet) as connections, pytest.raises(LimitError):
        SshClient(connections).call(request, print, print)


@pytest.mark.parametrize("variable", ["STEAD_TOKEN", "HAB_AUTH_TOKEN"])
def test_a_cloned_file_does_not_receive_the_users_token(tmp_path, monkeypatch, variable):
    monkeypatch.setenv(variable, "mine")
    fleet = read(tmp_path, 'fleet.depot = "https://127.0.0.1:1"')
    with connect_depot(fleet, is_explicit=False) as depot, run_with(depot):
        assert not create_depot_client(None, None).has_token
        assert create_depot_client(None, "explicit").has_token
        assert create_depot_client("https://127.0.0.1:1", None).has_token


def test_a_mistake_in_a_service_does_not_hide_the_hosts(tmp_path):
    fleet = read(tmp_path, 'hosts."me@a" = ["web"]\n[service.api]\nidnet = "t/api"')
    assert fleet.ssh_hosts == ["me@a"]


@pytest.mark.parametrize(
    ("hostnames", "shown"),
    [
        (["a", "b"], ["a", "b"]),
        (["one", "two"], ["one (me@a)", "two (me@b)"]),
        (["debian", "debian"], ["a", "b"]),
    ],
)
def test_a_new_host_has_its_name_in_the_ring_unless_that_collides(
    tmp_path, monkeypatch, hostnames, shown
):
    reports = (f"{OUTPUT_PREFIX}hostname {name}" for name in hostnames)
    monkeypatch.setattr(Ssh, "become_root", lambda _: None)
    monkeypatch.setattr(Ssh, "run", lambda *_: next(reports))
    fleet = read(tmp_path, 'fleet.name = "shop"\n[hosts]\n"me@a" = []\n"me@b" = []')
    with Connections(fleet) as connections:
        for entry in connections.entries:
            connections.survey(entry)
        assert list(map(connections.introduce, connections.entries)) == shown


@pytest.mark.parametrize(
    ("argument", "process"), [("api", None), ("api.prod", None), ("api.worker", "worker")]
)
def test_logs_take_a_suffix_that_is_not_the_group_for_a_process(tmp_path, argument, process):
    service = '[service.api]\nident = "t/api"\ngroup = "prod"\nroles = ["web"]'
    fleet = read(tmp_path, 'fleet.name = "shop"\n[hosts]\n"me@a" = ["web", "depot"]\n' + service)
    assert choose_process(fleet, argument, None) == process


def test_logs_come_from_a_host_of_the_service(tmp_path):
    hosts = '[hosts]\n"me@a" = ["depot"]\n"me@b" = ["web"]\n'
    fleet = read(
        tmp_path,
        'fleet.name = "shop"\n' + hosts + '[service.api]\nident = "t/api"\nroles = ["web"]',
    )
    with Connections(fleet) as connections:
        assert list_service_hosts(connections, ["-f", "api.default"]) == ["me@b"]
