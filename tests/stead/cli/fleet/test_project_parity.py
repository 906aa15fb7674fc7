"""Every key of stead.toml, and every command and option of a project, has a fleet's counterpart.

The keys come from the parser and the commands from the index, so a new one fails these tests.
"""

import tomllib
from operator import attrgetter
from pathlib import Path
from unittest.mock import Mock

import click
import pytest

from hart.toml import dumps
from stead.cli.fleet.export import export_service, export_settings
from stead.cli.fleet.from_project import adapt_document, refuse_dropped_passwords
from stead.cli.fleet_commands import CommandLine
from stead.cli.fleet_selection import run_for_fleet
from stead.cli.index import VERBS, load
from stead.cli.project.connecting import open_project
from stead.files.fleet_file import parse_fleet_file
from stead.files.project_directory import find_project
from stead.files.project_file import ENVIRONMENT_KEYS, parse
from stead.files.project_translation import Circumstances, translate
from stead.plan.declaration import declare_as_written
from stead.plan.host_setup import HostSetup
from stead.plan.ring_state import RingState
from stead.targets.ssh.connections import Connections
from steadlib.errors import ConflictError, ErrorCode, UnavailableError

BASE = {"name": "shop", "hosts": ["me@web1", "me@web2"], "domains": ["shop.test", "www.shop.test"]}
OPERATOR = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f ann"
ROLE = "arn:aws:iam::123456789012:role/shop"
CA = "-----BEGIN CERTIFICATE-----"


def convert(settings, environment="production"):
    """Return the file that `stead fleet init` writes for a project that runs as it is declared."""
    project = parse(dumps(BASE | settings), environment)
    circumstances = Circumstances(is_isolated=project.isolate is not False)
    translation = translate(project, Path(), circumstances)
    declaration = declare_as_written(translation, RingState.build_empty("stead"), HostSetup())
    specs = [service.parse() for service in declaration.services.values()]
    roles = sorted({role for service in declaration.services.values() for role in service.roles})
    state = RingState.build_empty(project.service)
    document = {
        "fleet": export_settings(declaration, state),
        "hosts": {str(login): roles for login in project.hosts},
        "service": {spec.name: export_service(spec, declaration, state) for spec in specs},
        "config": {},
    }
    protection = {"isolate": circumstances.is_isolated}
    if project.private_network is not None:
        protection["private-network"] = project.private_network
    text = dumps(adapt_document(document, project, protection))
    return parse_fleet_file(tomllib.loads(text), "fleet.toml")


def of_service(path):
    return lambda fleet: attrgetter(path)(fleet.services["shop"])


def read_batch_size(fleet):
    service = fleet.services["shop"]
    return str(service.spec.policy.max_unavailable) if service.states_batch_size else None


# Each key has a value, a function that reads its effect from the fleet, and that effect.
KEYS = {
    "name": ("blog", lambda fleet: (fleet.origin, *fleet.plans), ("blog", "blog")),
    "hosts": (["me@web3"], attrgetter("ssh_hosts"), ["me@web3"]),
    "domains": (["a.test"], attrgetter("domains"), ["a.test"]),
    "canonical-domain": ("shop.test", of_service("site.canonical_domain"), "shop.test"),
    "run-on": ({"worker": ["me@web2"]}, of_service("spec.placement"), {"worker": ("me@web2",)}),
    "addresses": ({"web1": "10.0.0.1"}, attrgetter("addresses"), {"web1": "10.0.0.1"}),
    "aws-role": (ROLE, of_service("spec.aws_role"), ROLE),
    "memory": ("1GiB", of_service("spec.limits"), {"memory": 2**30}),
    "cpu": (2, lambda fleet: set(fleet.services["shop"].spec.limits), {"cpu"}),
    "instances": ({"worker": 3}, of_service("spec.instances"), {"worker": 3}),
    "healthy-for": ("30s", of_service("spec.policy.min_healthy_s"), 30),
    "hosts-at-once": (1, read_batch_size, "1"),
    "traffic-check": ("off", of_service("spec.policy.traffic_check"), "off"),
    "check-home-page": (False, of_service("site.checks_home_page"), False),
    "check-from-outside": (False, attrgetter("checks_from_outside"), False),
    "jobs": ("each-host", of_service("spec.jobs"), "each-host"),
    "allow-from": (["10.0.0.0/8"], of_service("site.allowed_networks"), ("10.0.0.0/8",)),
    "password": (True, of_service("site.requires_password"), True),
    "trusted-proxies": ([], attrgetter("trusted_proxies"), ()),
    "database": ("postgresql", lambda fleet: "shop-postgresql" in fleet.services, True),
    "separate-data": (True, of_service("data.is_separate"), True),
    "disposable-data": (True, of_service("data.is_disposable"), True),
    "private-network": (False, attrgetter("private_network"), False),
    "certificates": ("internal", attrgetter("certificates"), "internal"),
    "certificates-trust": (CA, attrgetter("trusted_cas"), CA),
    "backup-to": ("s3://bucket/a", attrgetter("backups.place"), "s3://bucket/a/shop.fleet"),
    "backup-at": ("never", attrgetter("backups.is_declined"), True),
    "builder": ("me@ci", attrgetter("builder"), "me@ci"),
    "depot": ("https://depot.test", attrgetter("depot_url"), "https://depot.test"),
    "operators": ([OPERATOR], lambda fleet: bool(fleet.operators), True),
    "isolate": (False, attrgetter("isolate"), False),
    "publish": (["10.0.0.0/8"], lambda fleet: len(fleet.services["shop"].spec.publish), 1),
}
# A server gets these from its plan.
SERVER_KEYS = {
    "postgresql-version": (17, "postgresql@17"),
    "postgresql-extensions": (["vector"], "postgresql+vector"),
}


def test_every_key_is_tested():
    assert {*KEYS, *SERVER_KEYS} == {"name", *ENVIRONMENT_KEYS}


@pytest.mark.parametrize("key", KEYS)
def test_a_converted_key_has_its_effect(key):
    value, read, effect = KEYS[key]
    assert read(convert({key: value})) == effect != read(convert({}))


@pytest.mark.parametrize("key", SERVER_KEYS)
def test_a_server_has_a_plan_for_the_same_variant(key):
    value, plan = SERVER_KEYS[key]
    settings = {"database": "postgresql", key: value}
    fleet = parse_service(f'plan = "{plan}"')
    assert (
        fleet.plans["db"].text == parse(dumps(BASE | settings), "production").postgresql.plan_name
    )


def parse_service(line, settings=""):
    text = (
        f'[fleet]\nname = "shop"\n{settings}\n[hosts]\nh1 = ["db"]\n[service.db]\nroles = ["db"]\n'
    )
    return parse_fleet_file(tomllib.loads(text + line), "fleet.toml")


def test_an_environment_is_converted_with_its_own_and_its_inherited_keys():
    staging = {"hosts": ["me@test"], "domains": ["test.shop.test"]}
    fleet = convert({"password": True, "environments": {"staging": staging}}, "staging")
    assert fleet.ssh_hosts == ["me@test"]
    assert fleet.services["shop-staging"].site.requires_password


def test_a_file_that_has_dropped_its_projects_password_is_refused(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "stead.toml").write_text(dumps(BASE | {"password": True}))
    refuse_dropped_passwords(convert({"password": True}))
    with pytest.raises(ConflictError) as caught:
        refuse_dropped_passwords(convert({}))
    assert [item["line"] for item in caught.value.data["lines"]] == ["password = true"]


# --- Commands

FILE = "the fleet file"  # `stead apply` follows an edit, whose keys the tests above cover.
# The commands that a fleet spells differently, and the options that differ from their command.
COUNTERPARTS = {
    "up": "apply",
    **dict.fromkeys(("up --host", "up --domain", "up --certificates"), FILE),
    **dict.fromkeys(("up --database", "up --builder"), FILE),
    "up --image": "plan init --image",
    "up --native": "plan init --native",
    "host add": "apply",
    # A fleet's plan shows what these options accept, and asks for one confirmation.
    **dict.fromkeys(("up --force", "up --leave-data", "host add --force"), "apply --yes"),
    **{f"host remove --{name}": "host remove --yes" for name in ("forget", "leave-data", "force")},
    "restore --host": FILE,
    "restore --key": "restore",  # It reads STEAD_BACKUP_KEY.
    "logs --web-server": "logs web-server",
    "set": "apply",
    **dict.fromkeys(("set --from", "set --unset"), FILE),
    "set --generate": "apply --rotate",
    "notify": "apply",
    **dict.fromkeys(("notify --off", "notify --format"), FILE),
}
COMMANDS = [
    name
    for name, entry in VERBS.items()
    if entry["target"].startswith("stead.cli.project.") and not entry.get("hidden")
]


def list_options(command):
    parameters = load(command).params
    return [max(item.opts, key=len) for item in parameters if isinstance(item, click.Option)]


def route(words, directory, monkeypatch):
    """Return the command line that runs beside a fleet file, without contacting any host."""
    (directory / "fleet.toml").write_text('[hosts]\nh1 = []\n[fleet]\nname = "shop"\n')
    monkeypatch.chdir(directory)
    lines = []

    def record(args, _=None):
        lines.append(CommandLine.parse(args))
        return 0

    run_for_fleet(words.split(), record, record)
    return lines[0]


@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_and_its_options_reach_a_fleet(command, tmp_path, monkeypatch):
    for option in ("", *list_options(command)):
        usual = f"{COUNTERPARTS.get(command, command)} {option}"
        words = COUNTERPARTS.get(f"{command} {option}".strip(), usual)
        if words == FILE:
            continue
        line = route(words, tmp_path, monkeypatch)
        assert not VERBS[line.path]["target"].startswith("stead.cli.project."), words
        accepted = {*list_options(line.path), *(["--env"] if "scope" in VERBS[line.path] else [])}
        assert {word for word in words.split() if word.startswith("--")} <= accepted, words


def test_no_counterpart_is_left_over():
    known = {
        f"{name} {option}".strip() for name in COMMANDS for option in ("", *list_options(name))
    }
    assert COUNTERPARTS.keys() <= known


@pytest.mark.parametrize(("service", "is_handed_over"), [("db", True), ("db-staging", False)])
@pytest.mark.parametrize("is_reachable", [True, False])
def test_a_converted_projects_backup_is_that_of_its_own_fleet(
    service, is_handed_over, is_reachable, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "stead.toml").write_text('name = "db"')
    table = {"ident": "t/db", "roles": ["db"]}
    document = {"hosts": {"h1": ["db"]}, "service": {"db": table}}
    (tmp_path / "fleet.toml").write_text(dumps(document))
    monkeypatch.setattr("stead.cli.fleet_selection.run_in_scope", lambda line, *_: line.path)

    def refuse(*_):
        if is_reachable:
            code = ErrorCode.IN_FLEET
            raise ConflictError(service, "is converted", error_code=code, service=service)
        (tmp_path / "stead.toml").write_text(f'name = "{service}"\nhosts = ["root@h0"]')
        lost = Mock(side_effect=UnavailableError("h0", "refuses connections"))
        monkeypatch.setattr(Connections, "open_member", lost)
        with open_project(find_project("production")):
            pass

    if is_handed_over:
        assert run_for_fleet(["backup", "--test"], refuse, refuse) == "fleet backup"
    else:
        with pytest.raises(ConflictError if is_reachable else UnavailableError):
            run_for_fleet(["backup", "--test"], refuse, refuse)
