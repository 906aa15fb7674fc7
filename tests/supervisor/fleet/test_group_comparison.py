"""How a group compares with its declaration, and which of its keys count."""

import pytest
from msgspec.structs import replace

from supervisor.fleet.core.declaration import ConfigScope
from supervisor.fleet.core.group_comparison import (
    GroupRecord,
    compare_group,
    is_edited,
    is_same_config,
    without_keys,
)
from supervisor.model.groups.config import ConfigDocument

SPEC, OTHER_SPEC = 'ident = "t/web/2"', 'ident = "t/web/1"'
TABLE = ConfigScope(has_table=True)
KEEPS_PASSWORD = ConfigScope(has_table=True, kept=(("db", "password"),))
SECRET_ONLY = ConfigScope(secret_keys=("token",))
TOKEN = 'token = { secret = "ring:web.default/token" }'
EARLIER, DECLARED = ConfigDocument(1, "port = 1"), ConfigDocument(2, "port = 2").with_spec(SPEC)
BY_HAND = ConfigDocument(3, "port = 3").with_spec(SPEC)
RECORD = GroupRecord(
    scope=TABLE,
    declared_spec=SPEC,
    declared_version=2,
    declared_config=DECLARED,
    current_spec=SPEC,
    current_config=DECLARED,
    earlier_configs=[EARLIER],
)


@pytest.mark.parametrize(
    ("fields", "standing"),
    [
        ({}, "matches"),
        ({"current_spec": "ident='t/web/2'"}, "matches"),
        ({"declared_spec": None, "current_spec": OTHER_SPEC}, "matches"),
        ({"current_config": ConfigDocument(4, "port=2")}, "matches"),
        ({"is_in_failed_change": True}, "matches"),
        ({"is_changing": True}, "changing"),
        ({"is_changing": True, "current_config": EARLIER}, "changing"),
        ({"is_in_failed_change": True, "is_returning": True}, "undone"),
        ({"is_in_failed_change": True, "current_config": BY_HAND}, "undone"),
        ({"current_config": EARLIER}, "undone"),
        ({"current_config": replace(EARLIER, version=3)}, "undone"),
        ({"current_config": replace(BY_HAND, reverted_version=2)}, "undone"),
        ({"current_config": ConfigDocument(3, "port = 2"), "current_spec": OTHER_SPEC}, "undone"),
        ({"current_config": BY_HAND}, "drifted"),
        ({"current_config": BY_HAND.with_spec(OTHER_SPEC), "current_spec": OTHER_SPEC}, "drifted"),
        ({"current_config": replace(DECLARED, read_error="damaged")}, "drifted"),
        ({"has_outdated_hosts": True}, "drifted"),
        ({"declared_config": None}, "drifted"),
        ({"declared_config": None, "scope": ConfigScope()}, "matches"),
    ],
)
def test_the_standing_says_why_a_group_differs(fields, standing):
    assert compare_group(replace(RECORD, **fields)).standing == standing


def test_the_spec_and_the_configuration_are_compared_separately():
    spec = compare_group(replace(RECORD, current_spec=OTHER_SPEC))
    config = compare_group(replace(RECORD, current_config=BY_HAND))
    assert (spec.has_other_spec, spec.has_other_config) == (True, False)
    assert (config.has_other_spec, config.has_other_config) == (False, True)


@pytest.mark.parametrize(
    ("scope", "declared", "current", "differs"),
    [
        (TABLE, "port = 2", "port = 2\nextra = 1", True),
        (TABLE, "port = 2", "", True),
        (ConfigScope(has_table=None), "port = 2", "port = 3", True),
        (KEEPS_PASSWORD, "port = 2", "port = 2\ndb.password = 'new'", False),
        (KEEPS_PASSWORD, "db.user = 'ann'", "db.user = 'bob'", True),
        (ConfigScope(), "port = 2", "port = 3", False),
        (SECRET_ONLY, TOKEN, f"{TOKEN}\nport = 3", False),
        (SECRET_ONLY, TOKEN, "token = 'plain'", True),
        (SECRET_ONLY, TOKEN, "", True),
    ],
)
def test_only_the_keys_that_the_file_owns_are_compared(scope, declared, current, differs):
    record = replace(
        RECORD,
        scope=scope,
        declared_config=ConfigDocument(2, declared),
        current_config=ConfigDocument(3, current),
    )
    assert compare_group(record).has_other_config is differs


@pytest.mark.parametrize(
    ("scope", "spec", "config", "wanted", "expected"),
    [
        pytest.param(TABLE, SPEC, "port=2", TABLE, False, id="same"),
        pytest.param(TABLE, OTHER_SPEC, "port = 2", TABLE, True, id="spec"),
        pytest.param(TABLE, SPEC, "port = 3", TABLE, True, id="value"),
        pytest.param(TABLE, SPEC, "", TABLE, True, id="deleted-key"),
        pytest.param(TABLE, SPEC, "", ConfigScope(), True, id="deleted-table"),
        pytest.param(ConfigScope(), SPEC, "port = 3", TABLE, True, id="added-table"),
        pytest.param(ConfigScope(), SPEC, "port = 3", ConfigScope(), False, id="set-by-hand"),
        pytest.param(
            KEEPS_PASSWORD, SPEC, "port = 2\ndb.password = 'new'", KEEPS_PASSWORD, False, id="kept"
        ),
    ],
)
def test_an_edit_is_a_difference_from_the_declaration(scope, spec, config, wanted, expected):
    for current in (DECLARED, BY_HAND):
        record = replace(RECORD, scope=scope, current_config=current)
        assert is_edited(record, spec, config, wanted) is expected


@pytest.mark.parametrize(
    ("other", "is_same"),
    [("b=2\na=1 # note", True), ("a = true\nb = 2", False), ("a = 1", False), ("a =", False)],
)
def test_configurations_are_compared_by_their_typed_values(other, is_same):
    assert is_same_config("a = 1\nb = 2", other) is is_same


@pytest.mark.parametrize(
    ("paths", "expected"),
    [
        ([("db", "user")], {"db": {"port": 1}, "empty": {}}),
        ([("db", "user"), ("db", "port")], {"empty": {}}),
        ([("db",), ("empty", "absent")], {"empty": {}}),
        ([("db", "port", "below"), ("absent",)], {"db": {"user": "a", "port": 1}, "empty": {}}),
    ],
)
def test_removing_keys_drops_the_tables_that_it_empties(paths, expected):
    table = {"db": {"user": "a", "port": 1}, "empty": {}}
    assert without_keys(table, paths) == expected
    assert table["db"] == {"user": "a", "port": 1}
