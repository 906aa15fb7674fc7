"""Test the steps that a plan has for a group's release, configuration and spec."""

import pytest
from msgspec.structs import replace

from stead.files.completed_fleet import FleetWithBackups
from stead.plan.declaration import declare_as_written
from stead.plan.group_changes import plan_groups
from stead.plan.host_setup import HostSetup
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.group_comparison import Standing
from supervisor.fleet.core.group_selection import GroupEdit, OpenChange
from supervisor.fleet.messages import GroupRequest
from supervisor.fleet.planning_messages import GroupFacts, GroupVerdict
from supervisor.model.groups.config import hash_text
from tests.support.explanations import assert_mentions
from tests.support.fleet_planning import GROUP, build_file, build_ring_state

OLD, NEW = "t/web/1/20260101000000", "t/web/2/20260101000000"
FACTS = GroupFacts(
    members=["h1"], version=3, config="port = 1", release=OLD, standing=Standing.MATCHES
)
FAILED = OpenChange(id="change", groups=(GROUP,), removals=("cache",), has_failed=True)
HELD = [Finding(Kind.UNDONE, "rolled back", GROUP), Finding(Kind.UNDONE, "stays", "cache")]


def plan(
    settings=None,
    *,
    config=FACTS.config,
    release=OLD,
    facts=FACTS,
    is_edited=True,
    differs=True,
    is_compared=True,
    retry=False,
    **ring_fields,
):
    """Plan a file with these settings for a ring that has declared the default ones."""
    before = declare_as_written(build_file(), build_ring_state(Declaration(), {}), HostSetup())
    fleet, state = build_file(settings), build_ring_state(before, {GROUP: facts}, **ring_fields)
    edit = GroupEdit(standing=facts.standing, is_edited=is_edited, differs=differs)
    verdict = GroupVerdict(config=config, release=release, edit=edit if is_compared else None)
    declaration = declare_as_written(fleet, state, HostSetup())
    fleet = FleetWithBackups.start_from(fleet)
    return plan_groups(fleet, declaration, state, {GROUP: verdict}, retry=retry)


def list_actions(result):
    return [line.action for line in result.lines]


@pytest.mark.parametrize(
    ("settings", "fields", "actions"),
    [
        ({}, {"is_edited": False, "differs": False}, []),
        ({}, {"config": "port = 2"}, ["configure"]),
        ({}, {"config": "port = 2", "release": NEW}, ["configure", "update"]),
        ({"binds": ["db:db.default"]}, {"config": "port = 2"}, ["configure", "restart"]),
        ({"ident": NEW}, {"release": NEW}, ["restart"]),
        ({"desired_state": "down"}, {}, ["stop"]),
        ({"channel": "next"}, {}, ["change"]),
        ({}, {"facts": replace(FACTS, config=None)}, ["configure"]),
        ({}, {"facts": replace(FACTS, standing=Standing.DRIFTED), "is_edited": False}, ["restart"]),
        ({}, {"is_compared": False}, []),
        ({}, {"is_compared": False, "config": "port = 2"}, ["configure"]),
        ({"desired_state": "down"}, {"is_compared": False}, ["stop"]),
    ],
)
def test_each_difference_is_one_step_on_the_groups_hosts(settings, fields, actions):
    result = plan(settings, **fields)
    assert list_actions(result) == actions
    assert all(line.hosts == ("h1",) and not line.is_removal for line in result.lines)


@pytest.mark.parametrize(
    ("config", "text", "new_configs"),
    [("port=1", FACTS.config, {}), ("port = 2", "port = 2", {GROUP: "port = 2"})],
)
def test_only_new_values_are_sent_and_the_request_names_what_was_checked(config, text, new_configs):
    result = plan(config=config, release=NEW)
    request = GroupRequest(config_hash=hash_text(text), release=NEW, seen_version=3)
    assert (result.requests, result.new_configs) == ({GROUP: request}, new_configs)


@pytest.mark.parametrize(
    ("fields", "actions", "findings"),
    [
        pytest.param({"is_edited": False}, [], HELD, id="held"),
        pytest.param({"is_edited": False, "retry": True}, ["retry", "configure"], [], id="retry"),
        pytest.param({}, ["configure"], [], id="correction"),
        pytest.param({"config": FACTS.config, "differs": False}, ["keep"], [], id="revert"),
    ],
)
def test_a_failed_change_waits_for_an_edit_or_a_retry(fields, actions, findings):
    facts = replace(FACTS, standing=Standing.UNDONE)
    fields = {"config": "port = 2", **fields}
    result = plan(facts=facts, open_changes=[FAILED], findings=HELD, **fields)
    assert (list_actions(result), result.findings) == (actions, findings)


@pytest.mark.parametrize(("is_expired", "actions"), [(False, []), (True, ["renew", "configure"])])
def test_an_unfinished_change_has_steps_only_if_it_has_expired(is_expired, actions):
    change = OpenChange(id="change", groups=(GROUP,), is_expired=is_expired)
    facts = replace(FACTS, standing=Standing.CHANGING)
    result = plan(config="port = 2", facts=facts, is_edited=False, open_changes=[change])
    assert list_actions(result) == actions


def test_dropping_a_secret_needs_confirmation():
    facts = replace(FACTS, config=f'token = {{ secret = "ring:{GROUP}/token" }}')
    assert [line.is_removal for line in plan(facts=facts).lines] == [True]


@pytest.mark.parametrize(
    ("standing", "is_manual"), [(Standing.MATCHES, False), (Standing.DRIFTED, True)]
)
def test_a_step_names_the_author_of_the_values_that_it_overwrites(standing, is_manual):
    (line,) = plan(config="port = 2", facts=replace(FACTS, author="ann", standing=standing)).lines
    assert (line.undoes, line.undoes_manual_change) == ("ann", is_manual)


def test_a_freeze_is_mentioned_only_for_a_group_that_changes():
    frozen = replace(FACTS, freeze="holidays")
    (note,) = plan(config="port = 2", facts=frozen).notes
    assert_mentions(note, GROUP, "holidays")
    assert plan(facts=frozen, is_edited=False, differs=False).notes == []
