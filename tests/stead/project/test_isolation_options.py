"""Tests of the `isolate`, `publish` and `aws-role` settings in stead.toml.

An isolated service runs as its own user, and its port is closed except to the networks in
`publish`. A `Record` holds the options of the previous deployment.
"""

import pytest

from stead.environments import PRODUCTION
from stead.files.project_file import parse
from stead.project import desired_state
from stead.project.agent import projects
from stead.project.agent_protocol.operations import SaveRecord
from stead.project.hosts import Hosts
from stead.project.steps.application import require_supported_settings
from stead.project.stored_options import format_options
from steadlib.errors import ConflictError, FormatError
from steadlib.messages import to_plain
from supervisor.fleet.core.project_record import Record
from supervisor.model.messages.service_status import ServiceRow
from tests.support.project_options import build_options, change_spec

ROLE = "arn:aws:iam::123456789012:role/team=shop"
# These are service statuses. Only an isolated service has an `isolation` list, even if it is empty.
SHARED_ROW = ServiceRow(service="shop", state="ready", because="")
ISOLATED_ROW = ServiceRow(service="shop", state="ready", because="", isolation=[])


def read_project(settings: str):
    return parse(f'name = "shop"\n{settings}', PRODUCTION)


@pytest.mark.parametrize(
    ("settings", "was_recorded", "rows", "expected"),
    [
        ("", False, [SHARED_ROW], False),
        ("", False, [SHARED_ROW, ISOLATED_ROW], False),
        ("", True, [], True),
        ("", False, [ISOLATED_ROW], True),
        ("isolate = true", False, [SHARED_ROW], True),
        ("isolate = false", True, [ISOLATED_ROW], False),
    ],
)
def test_existing_project_changes_isolation_only_with_explicit_setting(
    settings, was_recorded, rows, expected
) -> None:
    project = read_project(settings)
    record = Record(options=format_options(build_options(project, isolate=was_recorded)))
    assert desired_state.choose_isolation(project, record, rows) is expected


@pytest.mark.parametrize(
    ("settings", "options", "expected"),
    [
        ("", (), (True, True)),
        ("private-network = false", (), (True, False)),
        ("isolate = false", (), (False, False)),
        ("", ("--strategy=rolling",), (False, False)),
        ("isolate = true", ("--strategy=rolling",), (True, True)),
        ("private-network = true", ("--strategy=rolling",), (False, True)),
    ],
)
def test_a_new_project_is_isolated_and_uses_the_private_network(
    settings, options, expected, tmp_path
) -> None:
    """`expected` is (isolated, uses the private network). A new project has no stored `options`."""
    hosts = Hosts(read_project(settings), tmp_path)
    hosts.project_record = Record(options=options)
    assert (hosts.is_isolated, hosts.uses_private_network) == expected


@pytest.mark.parametrize(
    ("settings", "sources"),
    [
        ("", ["any"]),
        ('domains = ["shop.example.org"]', [""]),
        ('publish = ["10.1.0.0/16", "192.0.2.7"]', ["10.1.0.0/16", "192.0.2.7/32"]),
    ],
)
def test_the_port_is_public_only_without_domains(settings, sources) -> None:
    """`sources` are the networks that may connect, and [""] means none."""
    options = build_options(read_project(settings), isolate=True)
    assert options.publish == sources


def test_reverting_the_options_turns_isolation_off() -> None:
    shared, isolated = (build_options(read_project(""), isolate=flag) for flag in (False, True))
    reverted = change_spec(isolated, shared)
    assert (reverted.isolate, reverted.publish) == (False, ())
    assert shared.isolate is None


@pytest.mark.parametrize(
    ("old", "new", "sources"),
    [
        ("", 'domains = ["shop.example.org"]', ["any"]),
        ('domains = ["shop.example.org"]', "", ["any"]),
        ('domains = ["shop.example.org"]', 'domains = ["www.example.org"]', [""]),
        ('publish = ["10.1.0.0/16"]', 'publish = ["10.2.0.0/16"]', ["10.2.0.0/16", "10.1.0.0/16"]),
    ],
)
def test_no_port_closes_before_the_rollout_has_succeeded(old, new, sources) -> None:
    before, after = (build_options(read_project(text), isolate=True) for text in (old, new))
    options = desired_state.keep_published(before, after)
    assert options.publish == sources


@pytest.mark.parametrize("isolate", [False, True])
def test_a_client_that_is_too_old_cannot_deploy(isolate, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(projects, "PROJECTS_DIR", str(tmp_path))
    record = Record(options=format_options(build_options(read_project(""), isolate=isolate)))
    # The current client can both create and overwrite the record.
    for _ in range(2):
        projects.save_record(SaveRecord("shop", to_plain(record)))
    # An older client sends a record that lacks the newer fields.
    with pytest.raises(ConflictError):
        projects.save_record(SaveRecord("shop", {"revision": 7, "options": record.options}))
    assert projects.load_record("shop").revision == 0


@pytest.mark.parametrize(("old", "new"), [("", ROLE), (ROLE, ""), (ROLE, ROLE.replace("=", "-"))])
def test_a_role_can_be_added_changed_and_removed(old: str, new: str) -> None:
    before, after = (
        build_options(read_project(f'aws-role = "{role}"'), isolate=True) for role in (old, new)
    )
    assert change_spec(before, after).aws_role == new


def test_a_role_needs_an_arn_and_isolation_and_is_not_inherited(tmp_path) -> None:
    with pytest.raises(FormatError):
        read_project('aws-role = "shop"')
    shared = read_project(f'aws-role = "{ROLE}"\nisolate = false')
    with pytest.raises(ConflictError):
        require_supported_settings(Hosts(shared, tmp_path))
    assert not parse(
        f'name = "a"\naws-role = "{ROLE}"\n[environments.test]', "test"
    ).service_settings
