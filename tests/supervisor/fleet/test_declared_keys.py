"""Which keys of a group's configuration a file has put there, and loses with its table."""

import pytest

from supervisor.fleet.core.declaration import ConfigScope
from supervisor.fleet.core.declared_keys import has_table, list_declared_keys
from supervisor.fleet.core.group_comparison import GroupRecord
from supervisor.model.groups.config import ConfigDocument

TABLE, NO_TABLE = ConfigScope(has_table=True), ConfigScope()
KEEPS_B = ConfigScope(has_table=True, kept=(("b",),))
SECRET_ONLY = ConfigScope(secret_keys=("db.token",))
TOKEN = 'db.token = { secret = "ring:web.default/db.token" }'


def build_record(scope, declared="", current="", earlier=()):
    return GroupRecord(
        scope=scope,
        declared_version=3,
        declared_config=ConfigDocument(3, declared),
        current_config=ConfigDocument(2 if earlier else 4, current),
        earlier_configs=earlier,
    )


def list_keys(record, *, is_behind):
    return [".".join(path) for path in list_declared_keys(record, is_behind=is_behind)]


@pytest.mark.parametrize(
    ("scope", "declared", "current", "expected"),
    [
        pytest.param(TABLE, "a = 1\ndb.b = 1", "a = 1\ndb.b = 1", ["a", "db.b"], id="table"),
        pytest.param(TABLE, "db.a = 1", "db.a = 1\ndb.b = 1", ["db.a"], id="added-by-hand"),
        pytest.param(TABLE, "a = 1", "a = 2", ["a"], id="changed-by-hand"),
        pytest.param(TABLE, "a = 1", "", [], id="removed-by-hand"),
        pytest.param(TABLE, "[a]", "[a]", ["a"], id="empty-table"),
        pytest.param(TABLE, TOKEN, TOKEN, ["db.token"], id="reference-is-one-value"),
        pytest.param(KEEPS_B, "a = 1\nb = 1", "a = 1\nb = 1", ["a"], id="kept"),
        pytest.param(NO_TABLE, "a = 1", "a = 1", [], id="no-table"),
        pytest.param(NO_TABLE, TOKEN, TOKEN, [], id="secret-set-by-hand"),
        pytest.param(SECRET_ONLY, f"a = 1\n{TOKEN}", f"a = 1\n{TOKEN}", ["db.token"], id="secret"),
    ],
)
def test_the_file_owns_only_the_keys_that_it_has_declared(scope, declared, current, expected):
    assert list_keys(build_record(scope, declared, current), is_behind=False) == expected


@pytest.mark.parametrize(
    ("scope", "declared", "expected"),
    [
        pytest.param(TABLE, "new = 1", ["a", "b"], id="replaced-keys"),
        pytest.param(KEEPS_B, "new = 1\nb = 1", ["a"], id="kept"),
        pytest.param(NO_TABLE, "manual = 1", ["a", "b"], id="deleted-table"),
    ],
)
def test_a_group_that_is_behind_still_has_the_keys_of_earlier_files(scope, declared, expected):
    table = ConfigDocument(1, "a = 1\nb = 1", is_declared=True, is_from_table=True)
    by_hand = ConfigDocument(2, f"{table.text}\nmanual = 1")
    record = build_record(scope, declared, by_hand.text, [by_hand, table])
    assert list_keys(record, is_behind=True) == expected
    assert list_keys(record, is_behind=False) == []


@pytest.mark.parametrize(("secret_keys", "expected"), [((), True), (("token",), False)])
def test_format_1_proves_a_table_only_for_a_group_without_secrets(secret_keys, expected):
    scope = ConfigScope(has_table=None, secret_keys=secret_keys)
    assert has_table(build_record(scope)) is expected
