"""Test the configuration that a fleet file gives each group."""

from tomllib import loads

import pytest

from stead.files.completed_fleet import CompletedFleet
from stead.plan.configuration import build_drafts, describe_unowned_keys
from supervisor.fleet.core.declaration import ConfigScope, Declaration, parse_spec
from supervisor.fleet.core.group_comparison import Standing
from supervisor.fleet.planning_messages import GroupFacts
from tests.support.explanations import assert_mentions
from tests.support.fleet_planning import GROUP, build_file, build_ring_state

STORED = GroupFacts(version=1, config="old=1 # note\nmanual=1", file_keys=[["old"]])
SECRET = {"token": {"keys": [f"{GROUP}:db.token"], "generate": True}}
TOKEN = {"db": {"token": {"secret": f"ring:{GROUP}/db.token"}}}


def draft(groups, scopes=None, **tables):
    state = build_ring_state(Declaration(config_scopes=scopes or {}), groups)
    file = build_file(**tables)
    file = CompletedFleet.start_from(file)
    return build_drafts(file, state), list(describe_unowned_keys(file, state))


@pytest.mark.parametrize(
    ("tables", "values", "scope"),
    [
        ({}, {"manual": 1}, ConfigScope()),
        ({"config": {GROUP: {}}}, {}, ConfigScope(has_table=True)),
        ({"config": {GROUP: {"new": 2}}}, {"new": 2}, ConfigScope(has_table=True)),
        (
            {"config": {GROUP: {"new": 2}}, "keep": {GROUP: ["manual"]}},
            {"new": 2, "manual": 1},
            ConfigScope(has_table=True, kept=(("manual",),)),
        ),
        ({"secret": SECRET}, {"manual": 1, **TOKEN}, ConfigScope(secret_keys=("db.token",))),
        (
            {"config": {GROUP: {"new": 2}}, "secret": SECRET},
            {"new": 2, **TOKEN},
            ConfigScope(has_table=True, secret_keys=("db.token",)),
        ),
    ],
    ids=["deleted table", "empty table", "table", "kept key", "secret", "table and secret"],
)
def test_a_draft_has_the_files_keys_and_those_that_it_does_not_own(tables, values, scope):
    drafts, _ = draft({GROUP: STORED}, **tables)
    assert (loads(drafts[GROUP].config), drafts[GROUP].scope) == (values, scope)
    assert str(parse_spec(drafts[GROUP].spec).ident) == "t/web"


def test_equal_values_keep_the_stored_text():
    drafts, _ = draft({GROUP: STORED}, config={GROUP: {"manual": 1, "old": 1}})
    assert drafts[GROUP].config == STORED.config


def test_a_table_replaces_an_unreadable_configuration():
    drafts, _ = draft({GROUP: GroupFacts(version=1, config=None)}, config={GROUP: {"new": 2}})
    assert loads(drafts[GROUP].config) == {"new": 2}


@pytest.mark.parametrize(
    ("facts", "is_drafted"),
    [
        (STORED, True),
        (GroupFacts(config="manual = 1", standing=Standing.CHANGING), True),
        (GroupFacts(config="manual = 1", standing=Standing.MATCHES), False),
    ],
)
def test_a_group_without_a_service_stays_until_it_has_lost_the_files_keys(facts, is_drafted):
    drafts, _ = draft({"db.default": facts}, {"db.default": ConfigScope(has_table=True)})
    assert ("db.default" in drafts) is is_drafted
    if is_drafted:
        assert (drafts["db.default"].spec, loads(drafts["db.default"].config)) == (
            "",
            {"manual": 1},
        )


def test_keys_that_format_1_may_have_declared_stay_with_a_warning():
    groups = {GROUP: GroupFacts(version=1, config="port = 1")}
    drafts, (note,) = draft(groups, {GROUP: ConfigScope(has_table=None, secret_keys=("token",))})
    assert drafts[GROUP].config == "port = 1"
    assert_mentions(note, GROUP, "port")
    assert draft(groups, {GROUP: ConfigScope()})[1] == []
