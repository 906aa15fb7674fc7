"""Tests of building a web form from a configuration, and of turning user input into an edit.

`***` is the placeholder for a redacted value.
"""

from __future__ import annotations

import json
import tomllib
from typing import Any

import pytest

from hart.config.layers import dotted, merge
from hart.config.schema import Schema
from steadlib.errors import FormatError
from supervisor.api.commands.configuration.config_change import remove_keys
from supervisor.features.web_ui.config_edit import (
    ConfigEdit,
    build_edit_from_fields,
    build_edit_from_text,
    format_config,
)
from supervisor.model.groups.config_form import build_form_fields, flatten_leaves
from supervisor.model.spec.spec import ServiceGroup

PROPERTIES = {
    "port": {"type": "integer", "minimum": 1, "description": "Where it listens"},
    "level": {"enum": ["info", "debug"]},
    "cache": {"type": "boolean"},
    "word": {"type": "string"},
    "motd": {"type": "string"},
    "escape": {"type": "string"},
    "peers": {"type": "array"},
    "db": {
        "properties": {
            "url": {"type": "string"},
            "password": {"type": "string", "secret": True, "enum": ["hunter2"]},
        }
    },
    "tls": {"secret": True, "properties": {"key": {"type": "string"}}},
    "token": {"type": "string"},
}
REDACTED_CONFIG: dict[str, Any] = {
    "port": 80,
    "level": "info",
    "word": "10",
    "motd": "a\nb",
    "escape": "\x1b\u202e",
    "peers": [{"name": "a", "key": "***"}],
    "db": {"url": "postgres://shop:***@db", "password": "***"},
    "token": {"secret": "env:TOKEN"},
    "odd.key": "***",
}
FIELDS = build_form_fields(
    Schema.load(json.dumps({"properties": PROPERTIES}), thing="schema").document, REDACTED_CONFIG
)
# The keys that the group sets itself. Only these can be unset; the others are package defaults.
APPLIED_KEYS = ["port", "db.url", "db.password"]


def test_each_value_gets_the_field_for_its_type() -> None:
    assert {
        field.key: (field.kind, field.text, field.hidden, field.choices) for field in FIELDS
    } == {
        "port": ("toml", "80", False, []),
        "level": ("choice", '"info"', False, ['"info"', '"debug"']),
        "cache": ("choice", "", False, ["true", "false", ""]),
        "word": ("text", "10", False, []),
        "motd": ("lines", "a\nb", False, []),
        "escape": ("toml", '"\\u001b\\u202e"', False, []),
        "peers": ("toml", '[{name = "a", key = "***"}]', False, []),
        "db.url": ("text", "postgres://shop:***@db", False, []),
        "db.password": ("text", "", True, []),
        "tls.key": ("text", "", True, []),
        "token": ("toml", '{secret = "env:TOKEN"}', False, []),
        '"odd.key"': ("toml", "", True, []),
    }
    assert (FIELDS[0].description, FIELDS[0].rules) == ("Where it listens", "integer, at least 1")


def test_input_is_converted_to_the_field_type_and_unknown_fields_are_ignored() -> None:
    inputs = {
        "word": "11",
        "cache": "true",
        "db.password": "new",
        '"odd.key"': "7",
        "port": " ",  # A blank field unsets the key.
        "unknown": "1",
    }
    values = {"word": "11", "cache": True, "db": {"password": "new"}, "odd.key": 7}
    assert build_edit_from_fields(
        FIELDS, inputs, unset=["db.url"], group_keys=APPLIED_KEYS
    ) == ConfigEdit(values=values, unset=["db.url", "port"])


@pytest.mark.parametrize(
    ("key", "text", "cause"),
    [
        ("db.url", "postgres://shop:***@other", "placeholder for a hidden value"),
        ("peers", '[{name = "b", key = "***"}]', "placeholder for a hidden value"),
        ("db.password", "***", "placeholder for a hidden value"),
        ("port", "eighty", "not a single valid TOML value"),
        ("port", "1\nother = 2", "not a single valid TOML value"),
        ("level", "", "comes from the package"),
    ],
)
def test_invalid_input_is_rejected_with_the_field_name(key: str, text: str, cause: str) -> None:
    with pytest.raises(FormatError, match=f"^{key}:? .*{cause}"):
        build_edit_from_fields(FIELDS, {key: text}, unset=[], group_keys=APPLIED_KEYS)


def test_toml_editor_sends_only_changed_keys() -> None:
    text = format_config(REDACTED_CONFIG)
    assert not build_edit_from_text(REDACTED_CONFIG, f"# a comment\n{text}", APPLIED_KEYS)
    assert build_edit_from_text(
        REDACTED_CONFIG, text.replace("port = 80", "new = 1"), APPLIED_KEYS
    ) == ConfigEdit(values={"new": 1}, unset=["port"])
    with pytest.raises(FormatError, match=r"db\.pass contains \*\*\*"):
        build_edit_from_text(REDACTED_CONFIG, text.replace("password =", "pass ="), APPLIED_KEYS)


@pytest.mark.parametrize(
    ("text", "values", "unset"),
    [
        ("[db]", {}, ["db.a"]),
        ("", {}, ["db.a"]),
        ("db = 1", {"db": 1}, []),
        ("db.a.b = 1", {"db": {"a": {"b": 1}}}, []),
    ],
)
def test_a_table_can_be_emptied_or_replaced(
    text: str, values: dict[str, Any], unset: list[str]
) -> None:
    assert build_edit_from_text({"db": {"a": 1}}, text, ["db.a"]) == ConfigEdit(
        values=values, unset=unset
    )


@pytest.mark.parametrize(
    ("declared", "choices"),
    [
        ({"anyOf": [{"type": "boolean"}, {"enum": ["auto"]}]}, ["true", "false", '"auto"', ""]),
        ({"anyOf": [{"const": "off"}, {"enum": ["auto"]}]}, ['"auto"', '"off"', ""]),
        ({"anyOf": [{"pattern": "^[0-9]+s$"}, {"enum": ["auto"]}]}, []),
    ],
)
def test_choices_are_offered_only_if_they_cover_all_valid_values(
    declared: dict[str, Any], choices: list[str]
) -> None:
    (field,) = build_form_fields(
        Schema.load(json.dumps({"properties": {"mode": declared}}), thing="schema").document, {}
    )
    assert sorted(field.choices) == sorted(choices)


@pytest.mark.parametrize(
    ("before", "text"),
    [
        ({"db": {"a": 1}}, 'db = {secret = "env:DB"}'),
        ({"db": {"secret": "env:DB"}}, "db.a = 1"),
        ({"db": {"secret": "env:DB"}}, 'db = {secret = "env:DB", a = 1}'),
        ({"db": {"secret": "env:DB", "a": 1}}, 'db = {secret = "env:DB"}'),
        ({"db": 1}, "[db]"),
    ],
)
def test_applying_the_edit_yields_the_submitted_toml(before: dict[str, Any], text: str) -> None:
    edit = build_edit_from_text(before, text, [*map(dotted, flatten_leaves(before))])
    assert remove_keys(
        merge(before, edit.values), (*edit.unset,), ServiceGroup.parse("a.b")
    ) == tomllib.loads(text)


def test_a_reference_is_unset_when_its_line_is_removed() -> None:
    assert build_edit_from_text({"db": {"secret": "env:DB"}}, "[db]", ["db"]) == ConfigEdit(
        values={}, unset=["db"]
    )
