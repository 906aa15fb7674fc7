"""Every key in the fleet file's schema has a row that tests its effect."""

import pytest

from stead.cli.fleet.schema import build_schema
from tests.support.fleet_keys import aws_rows, lab_rows, simulated_rows
from tests.support.fleet_keys.row import A_FLAG, AN_AMOUNT

SCHEMA = build_schema()
ROWS = [*simulated_rows.ROWS, *lab_rows.ROWS, *aws_rows.ROWS]
# These select the ring, the account or the region. Another value means another fleet.
GUARDING_KEYS = {"fleet.name", "fleet.aws.account", "fleet.aws.region", "role.aws.account"}


def list_keys(schema, path=()):
    """Yield the path and the schema of each key. A path omits the names that users choose."""
    entry = schema.get("additionalProperties") or {}
    if "$ref" in entry:
        entry = SCHEMA["definitions"][entry["$ref"].rpartition("/")[2]]
    properties = schema.get("properties") or entry.get("properties")
    # An environment repeats the top level, and is merged into it before any key is read.
    if not properties or path == ("environments",):
        yield ".".join(path), schema
        return
    for key, value in properties.items():
        yield from list_keys(value, (*path, key))


KEYS = dict(list_keys(SCHEMA))


def test_every_key_has_a_row():
    assert {row.key for row in ROWS} == KEYS.keys()


def test_an_environment_has_no_keys_of_its_own():
    environment = SCHEMA["properties"]["environments"]["additionalProperties"]

    assert dict(list_keys(environment)).keys() == KEYS.keys() - {"environments"}


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.key)
def test_a_row_skips_a_situation_only_for_a_reason_that_fits_its_key(row):
    kind = KEYS[row.key].get("type", "enum")
    kinds = set(kind) if isinstance(kind, list) else {kind}

    assert row.dangling
    assert row.undo
    assert (row.dangling is A_FLAG) == (kinds == {"boolean"})
    assert row.dangling is not AN_AMOUNT or kinds & {"integer", "number"}


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.key)
def test_a_rows_observer_tells_its_values_apart(row):
    (first, first_effect), (second, second_effect) = row.values

    assert first_effect != second_effect or (row.key in GUARDING_KEYS and first == second)
