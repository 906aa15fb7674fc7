"""Tests of the translation of the `jsonschema` library's errors, and of our own keywords."""

from __future__ import annotations

import json
import subprocess
import sys
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from jsonschema import Draft202012Validator, FormatChecker

from hart.config.schema import Schema
from hart.config.schema_document import DRAFT, KEYWORDS
from hart.config.schema_rules import violations

DEFINITIONS = {"#/$defs/port": {"type": "integer", "minimum": 1}, "#/$defs/a b": {"const": "a"}}
KEYS = st.sampled_from(["a", "b", "c"])
COUNTS = st.integers(0, 3)
NUMBERS = st.sampled_from([0, 1, 2, 3, -1, 0.5, 1.0, 2.5, 0.1, 1e300, 2**62])
SCALARS = (
    st.none()
    | st.booleans()
    | NUMBERS
    | st.sampled_from(
        ["", "a", "b", "ab", "abc", "2024-01-02", "10.0.0.1", "::1", "a.example", "ü"]
    )
)
VALUES = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(KEYS, inner, max_size=3),
    max_leaves=8,
)
TYPES = st.sampled_from(["array", "boolean", "integer", "null", "number", "object", "string"])


def schemas(inner: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    tables, lists = (
        st.dictionaries(KEYS, inner, max_size=3),
        st.lists(inner, min_size=1, max_size=3),
    )
    names = st.lists(KEYS, unique=True, max_size=2)
    keywords: dict[str, st.SearchStrategy[Any]] = {
        "type": TYPES | st.lists(TYPES, min_size=1, max_size=3, unique=True),
        "enum": st.lists(VALUES, max_size=4),
        "const": VALUES,
        **dict.fromkeys(("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"), NUMBERS),
        "multipleOf": st.sampled_from([0.1, 0.5, 1, 1.0, 2, 3]),
        **dict.fromkeys(
            (
                "minLength",
                "maxLength",
                "minItems",
                "maxItems",
                "minContains",
                "maxContains",
                "minProperties",
                "maxProperties",
            ),
            COUNTS,
        ),
        "pattern": st.sampled_from(["^a", "b", "^[a-c]+$"]),
        "format": st.sampled_from(["date", "date-time", "ipv4", "ipv6"]),
        "uniqueItems": st.booleans(),
        "required": names,
        "dependentRequired": st.dictionaries(KEYS, names, max_size=2),
        **dict.fromkeys(("properties", "dependentSchemas"), tables),
        **dict.fromkeys(("allOf", "anyOf", "oneOf", "prefixItems"), lists),
        **dict.fromkeys(("additionalProperties", "items"), inner | st.just(value=False)),
        **dict.fromkeys(("propertyNames", "contains", "not", "if", "then", "else"), inner),
        "$ref": st.sampled_from(["#/$defs/port", "#/$defs/a%20b"]),
    }
    return st.lists(st.sampled_from(sorted(keywords)), max_size=4, unique=True).flatmap(
        lambda chosen: st.fixed_dictionaries({keyword: keywords[keyword] for keyword in chosen})
    )


def find_reference_violations(schema: Any, value: Any) -> set[tuple[tuple[Any, ...], str]]:
    """Return the path and keyword of each violation that `jsonschema` finds."""
    if isinstance(schema, dict):
        schema = schema | {
            "$defs": {pointer.rpartition("/")[2]: node for pointer, node in DEFINITIONS.items()}
        }
    errors = Draft202012Validator(
        schema, format_checker=FormatChecker(["date", "date-time", "ipv4", "ipv6"])
    ).iter_errors(value)
    # Translate the library's keyword names to Stead's.
    names = {"None": "False schema", "minContains": "contains", "maxContains": "contains"}
    return {
        (tuple(error.absolute_path), names.get(str(error.validator), str(error.validator)))
        for error in errors
    }


@given(schema=st.recursive(st.just(value=True) | st.just({}), schemas, max_leaves=6), value=VALUES)
def test_violations_match_the_jsonschema_library(schema: Any, value: Any) -> None:
    """`false` is not generated as a general subschema, because the library reports it at the
    parent's path.
    """
    assert {
        (violation.path, violation.keyword) for violation in violations(schema, value, DEFINITIONS)
    } == find_reference_violations(schema, value)


@pytest.mark.parametrize(
    ("schema", "value", "is_valid"),
    [
        ({"const": 1}, True, False),  # Unlike in Python, true is not 1.
        ({"const": [{"a": 1}]}, [{"a": 1.0}], True),
        ({"enum": [[0]]}, [False], False),
        ({"type": "integer"}, 2.0, True),
        ({"type": ["string", "null"]}, None, True),
        ({"multipleOf": 0.5}, 10**400, True),
        ({"format": "hostname"}, "a_b", False),
        ({"format": "hostname"}, "a.example", True),
        ({"maxContains": 1, "contains": {"const": 1}}, [1, 1], False),
        ({"minContains": 0, "contains": {"const": 1}}, [], True),
        ({"maxContains": 0}, [1], True),  # The keyword has no effect without `contains`.
    ],
)
def test_keyword_edge_cases(schema: Any, value: Any, *, is_valid: bool) -> None:
    first_violation = next(violations(schema, value, {}), None)
    if is_valid:
        assert first_violation is None
    else:
        assert first_violation is not None


def test_every_accepted_keyword_is_validated_or_is_an_annotation() -> None:
    """A keyword that schema_document.py accepts and that nothing checks would be ignored."""
    annotations = {
        "$schema",
        "$id",
        "$comment",
        "$defs",
        "title",
        "description",
        "default",
        "examples",
        "deprecated",
        "secret",
        "reload",
    }
    modifiers = {"then", "else", "minContains", "maxContains"}  # These modify `if` and `contains`.
    assert KEYWORDS.keys() - annotations - modifiers <= Draft202012Validator.VALIDATORS.keys()


@pytest.mark.parametrize(
    ("schema", "value", "path"),
    [
        ({"properties": {"a": False}}, {"a": "x"}, ("a",)),
        ({"prefixItems": [True, False]}, [1, 2], (1,)),
    ],
)
def test_a_false_subschema_is_reported_at_its_value(schema: Any, value: Any, path: Any) -> None:
    (violation,) = violations(schema, value, {})
    assert (violation.path, violation.keyword, violation.is_name) == (path, "False schema", False)


def test_a_keyword_is_reported_both_in_a_schema_and_in_its_reference() -> None:
    schema = {"$ref": "#/$defs/port", "type": "array"}
    bounds = [violation.bound for violation in violations(schema, None, DEFINITIONS)]
    assert bounds == ["integer", "array"]


def test_each_missing_or_undeclared_key_is_reported_once() -> None:
    schema = {
        "required": ["a", "b"],
        "dependentRequired": {"x": ["c", "d"], "z": ["e"]},
        "additionalProperties": False,
    }
    keys = [violation.key for violation in violations(schema, {"x": 1, "y": 2}, {})]
    assert keys == ["a", "b", "c", "d", "x", "y"]


@pytest.mark.parametrize("key", ["token", "propertyNames"])
@pytest.mark.parametrize(
    "rule",
    [{"maxLength": 1}, {"allOf": [False]}, {"anyOf": [False, {"const": 1}]}, {"pattern": "^x"}],
)
def test_a_secret_is_not_taken_for_the_name_of_a_key(key: str, rule: Any) -> None:
    """Messages show an invalid key, even in a secret table."""
    document = {"secret": True, "properties": {key: rule, "other": False}}
    problems = Schema.load(json.dumps(document), thing="schema").check(
        {key: "hunter2", "other": "hunter2"}
    )
    assert {problem.key for problem in problems} == {key, "other"}
    assert "hunter2" not in repr(problems)


@pytest.mark.parametrize("identifier", ["https://schemas.invalid/a.json", "urn:a", "http://["])
def test_references_and_patterns_do_not_depend_on_the_id_or_the_draft(identifier: str) -> None:
    """Only our own patterns refuse a trailing newline."""
    document = {
        "$schema": DRAFT,
        "$id": identifier,
        "$defs": {"a/b%": {"pattern": "^a$"}},
        "properties": {"name": {"$ref": "#/$defs/a~1b%25"}},
    }
    schema = Schema.load(json.dumps(document), thing="schema")
    assert schema.check({"name": "a"}) == []
    assert [problem.key for problem in schema.check({"name": "a\n"})] == ["name"]


def test_an_address_in_a_reference_is_only_a_key_of_the_table() -> None:
    address = "https://schemas.invalid/port.json"
    (violation,) = violations({"$ref": address}, "a", {address: {"type": "integer"}})
    assert violation.keyword == "type"


def test_the_library_is_not_imported_before_a_schema_is_checked() -> None:
    code = "import sys, hart.config.layers; sys.exit('jsonschema' in sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)
