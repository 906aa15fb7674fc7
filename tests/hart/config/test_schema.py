"""Tests for validating and redacting service configuration with a JSON Schema.

Stead adds two keywords, called marks: `secret` hides a value, and `reload` lets it change without a
restart. A table is a TOML table (a JSON object). An open table accepts undeclared keys.
"""

from __future__ import annotations

import json
import tomllib
from datetime import date
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.config.layers import Problem, Schema, default_problems, redact
from hart.config.schema import public_values, unmarked
from steadlib.errors import ConfigError, LimitError
from tests.support.errors import raises_error

SCHEMA: dict[str, Any] = {
    "$schema": "https://json-schema.org/draft/2020-12/schema",
    "type": "object",
    "required": ["port"],
    "properties": {
        "port": {"type": "integer", "minimum": 1, "maximum": 65535},
        "level": {"enum": ["debug", "info", "warn"], "reload": True},
        "name": {"type": "string", "pattern": "^[a-z]+$", "maxLength": 10},
        "since": {"type": "string", "format": "date"},
        "address": {"type": "string", "format": "ipv4"},
        "ratio": {"type": "number", "exclusiveMinimum": 0, "multipleOf": 0.5},
        "ids": {"type": "array", "uniqueItems": True, "maxItems": 3, "items": {"type": "integer"}},
        "db": {"$ref": "#/$defs/db"},
        "users": {
            "type": "array",
            "items": {
                "type": "object",
                "properties": {
                    "name": {"type": "string"},
                    "password": {"type": "string", "secret": True},
                },
            },
        },
        "free": {"type": "object"},
        "tokens": {
            "type": "object",
            "additionalProperties": {"type": "string", "minLength": 8, "secret": True},
        },
        "mode": {"anyOf": [{"type": "integer", "maximum": 5}, {"const": "auto"}]},
    },
    "$defs": {
        "db": {
            "type": "object",
            "properties": {
                "host": {"type": "string"},
                "password": {"type": "string", "minLength": 8, "secret": True},
            },
            "dependentRequired": {"password": ["host"]},
        }
    },
}


def load(schema: Any) -> Schema:
    return Schema.load(json.dumps(schema), thing="config.schema.json")


def validate(config: dict[str, Any], schema: Any = None) -> list[str]:
    """Return the validation messages. With the default schema, supply the required port."""
    return [
        str(problem)
        for problem in load(schema or SCHEMA).check(
            {"port": 1, **config} if schema is None else config
        )
    ]


@pytest.mark.parametrize(
    ("config", "problem"),
    [
        ({"port": 70000}, "cfg.port: 70000 is more than the maximum 65535"),
        ({"port": 0}, "cfg.port: 0 is less than the minimum 1"),
        ({"port": "80"}, 'cfg.port: "80" is not an integer'),
        ({"port": True}, "cfg.port: true is not an integer"),
        ({"prot": 1}, "cfg.prot: is not a known configuration key; did you mean port?"),
        ({"host": "h"}, "cfg.host: is not a known configuration key; did you mean db.host?"),
        (
            {"level": "inof"},
            'cfg.level: "inof" is not one of "debug", "info", "warn"; did you mean "info"?',
        ),
        ({"name": "a1"}, 'cfg.name: "a1" does not match the pattern ^[a-z]+$'),
        ({"name": "abcdefghijk"}, 'cfg.name: "abcdefghijk" is longer than 10 characters'),
        ({"since": "soon"}, 'cfg.since: "soon" is not a valid date'),
        ({"address": "1.2.3"}, 'cfg.address: "1.2.3" is not a valid ipv4'),
        ({"ratio": 0}, "cfg.ratio: 0 is not greater than 0"),
        ({"ratio": 0.7}, "cfg.ratio: 0.7 is not a multiple of 0.5"),
        ({"ratio": float("nan")}, "cfg.ratio: is not a finite number"),
        ({"ids": [1, 1.0]}, "cfg.ids: a list of length 2 contains duplicate entries"),
        ({"ids": [1, "x"]}, 'cfg.ids[1]: "x" is not an integer'),
        ({"ids": [1, 2, 3, 4]}, "cfg.ids: a list of length 4 has too many entries (maximum 3)"),
        ({"db": 5}, "cfg.db: the value is not a table"),
        (
            {"db": {"host": "h", "hots": 1}},
            "cfg.db.hots: is not a known configuration key; did you mean host?",
        ),
        (
            {"users": [{"name": "a"}, {"nam": "b"}]},
            "cfg.users[1].nam: is not a known configuration key; did you mean name?",
        ),
        (
            {"mode": "fast"},
            'cfg.mode: "fast" matches none of the 2 allowed forms; closest match: "fast" is not ',
        ),
        (
            {"mode": 9},
            (
                "cfg.mode: 9 matches none of the 2 allowed forms; closest match: "
                "9 is more than the maximum 5"
            ),
        ),
    ],
)
def test_a_problem_names_the_key_the_value_and_the_bound(
    config: dict[str, Any], problem: str
) -> None:
    (message,) = validate(config)
    assert message.startswith(problem)


def test_valid_configuration_has_no_problems() -> None:
    """TOML dates count as strings, and open tables accept any content."""
    config = {
        "port": 80,
        "level": "info",
        "since": date(2024, 1, 2),
        "db": {"host": "h", "password": "long enough"},
        "users": [{"name": "a", "password": "p"}],
        "free": {"any": {"thing": [1]}},
        "tokens": {"a b": "12345678"},
        "mode": "auto",
    }
    assert validate(config) == []


def test_every_problem_is_reported_at_once_in_order_of_keys() -> None:
    problems = load(SCHEMA).check({"name": "A", "level": "x", "zzz": 1})
    assert [problem.key for problem in problems] == ["level", "name", "port", "zzz"]
    assert Problem("port", "is required but missing") in problems


def test_report_is_limited_to_100_problems() -> None:
    assert len(load(SCHEMA).check({f"x{n}": n for n in range(1000)})) == 100


@pytest.mark.parametrize(
    "config",
    [
        {"db": {"host": "h", "password": "hunter2"}},
        {"db": {"host": "h", "password": ["hunter2"]}},
        {"tokens": {"a": "hunter2"}},
        {"users": [{"password": {"hunter2": 1}}]},
        {"users": "hunter2"},
        {"db": "hunter2"},
    ],
)
def test_messages_never_contain_secret_values(config: dict[str, Any]) -> None:
    """This includes a scalar given in place of a table that contains secrets."""
    problems = validate(config)
    assert problems
    # Keys are not secret, so a message about an unknown key may name it.
    assert "hunter2" not in " ".join(
        problem for problem in problems if "is not a known configuration key" not in problem
    )


def test_marks_are_found_through_references_lists_and_open_tables() -> None:
    """`*` stands for any list index or key."""
    schema = load(SCHEMA)
    assert schema.secrets() == {"db.password", "users.*.password", "tokens.*"}
    assert schema.reloads() == {"level"}


def test_redaction_hides_marked_values_and_nothing_else() -> None:
    """Redaction covers lists and open tables, and does not modify its input."""
    config = {
        "port": 1,
        "db": {"host": "h", "password": "p"},
        "users": [{"name": "a", "password": "p"}],
        "tokens": {"x": "p"},
    }
    redacted = redact(config, load(SCHEMA).secrets())
    assert redacted == {
        "port": 1,
        "db": {"host": "h", "password": "***"},
        "users": [{"name": "a", "password": "***"}],
        "tokens": {"x": "***"},
    }
    assert config["db"]["password"] == "p"
    assert redact({"a.b": {"c": 1}}, {'"a.b".c'}) == {"a.b": {"c": "***"}}
    assert redact({"a": 1}, set()) == {"a": 1}


ENV = {
    "properties": {"PLAIN": {"type": "string"}, "TOKEN": {"secret": True}},
    "additionalProperties": {"type": "string", "secret": True},
}


def test_declared_key_is_not_hidden_by_secret_additional_properties() -> None:
    """A password inside a URL is always redacted."""
    schema = load({"properties": {"env": ENV}})
    config = {
        "env": {"PLAIN": "Book Shop", "TOKEN": "t0p", "OTHER": "hidden"},
        "urls": {"db": "postgres://shop:t0p@db/shop"},
    }
    redacted = redact(config, schema.secrets(), schema.declared())
    assert (
        redacted["env"]
        == {"PLAIN": "Book Shop", "TOKEN": "***", "OTHER": "***"}
        == public_values(config, schema)["env"]
    )
    assert redacted["urls"] == {"db": "postgres://shop:***@db/shop"}
    assert validate(
        {"env": {"PLAIN": ["seen"], "OTHER": ["t0p"]}}, {"properties": {"env": ENV}}
    ) == [
        "cfg.env.OTHER: the value is not a string",
        "cfg.env.PLAIN: a list of length 1 is not a string",
    ]


def test_only_declared_non_secret_values_are_public() -> None:
    """Keys stay visible. Values of undeclared keys are hidden because they could be secret."""
    reference = {"secret": "aws-sm:prod/db"}
    config = {
        "port": 1,
        "ids": [1, 2],
        "db": {"host": "h", "password": "p", "user": "u", "proxy": reference},
        "users": [{"name": "a", "password": "p", "note": "n"}],
        "free": {"x": 1, "deep": {"y": [2]}, "empty": {}},
        "tokens": {"x": "p"},
        "other": "o",
        "since": date(2026, 1, 31),
    }
    assert public_values(config, load(SCHEMA)) == {
        "port": 1,
        "ids": [1, 2],
        "db": {"host": "h", "password": "***", "user": "***", "proxy": reference},
        "users": [{"name": "a", "password": "***", "note": "***"}],
        "free": {"x": "***", "deep": {"y": "***"}, "empty": {}},
        "tokens": {"x": "***"},
        "other": "***",
        "since": date(2026, 1, 31),
    }
    assert public_values(
        {"port": 1, "db": {"host": "h", "proxy": reference}, "users": [{"name": "a"}]}, schema=None
    ) == {
        "port": "***",
        "db": {"host": "***", "proxy": reference},
        "users": "***",
    }


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"type": "object", "additionalProperties": True}, "***"),
        ({"type": "object", "additionalProperties": {"type": "string"}}, "***"),
        ({"type": "object", "additionalProperties": {"type": "string", "secret": False}}, "v"),
        ({"type": "object", "secret": False}, "v"),
        ({"type": "object", "secret": False, "additionalProperties": {"secret": True}}, "***"),
        (
            {
                "anyOf": [
                    {"properties": {"a": {"secret": True}}},
                    {"properties": {"a": {"type": "string"}}},
                ]
            },
            "***",
        ),
        ({"if": {"required": ["b"]}, "then": {"properties": {"a": {}}}}, "v"),
        ({"$ref": "#/$defs/marked"}, "***"),
        (True, "***"),
    ],
)
def test_value_in_an_open_table_is_hidden_unless_declared_public(
    settings: Any, expected: str
) -> None:
    schema = load(
        {
            "properties": {"settings": settings},
            "$defs": {"marked": {"secret": True, "properties": {"a": {}}}},
        }
    )
    public = public_values({"settings": {"a": "v"}}, schema)["settings"]
    if "$ref" in str(settings):  # The referenced schema marks the whole table as secret.
        assert public == "***"
    else:
        assert public == {"a": expected}


def test_unmarked_values_are_listed_by_dotted_key() -> None:
    """A mark on a container covers its content.

    An empty container with marked children is not listed.
    """
    config = {
        "port": 1,
        "log": {"level": "info"},
        "users": [{"name": "a", "quota": 1}],
        "tags": ["x"],
        "odd key": {"a": 1},
        "free": {},
    }
    assert unmarked(config, marks={"log", "users.*.quota"}) == {
        "port": 1,
        "users[0].name": "a",
        "tags": ["x"],
        '"odd key".a': 1,
        "free": {},
    }
    assert unmarked(config, marks={"log.level", "users.*", "tags.*", '"odd key"', "free.x"}) == {
        "port": 1
    }
    assert unmarked({"log": {}, "tags": []}, {"log.level", "tags.*"}) == {}
    assert unmarked({"log": "no table"}, {"log.level"}) == {"log": "no table"}
    assert unmarked({}, {"log"}) == {}


def test_defaults_may_omit_required_keys() -> None:
    """The operator must then supply the value. An invalid default is still an error."""
    schema = load(SCHEMA)
    assert default_problems({}, schema) == []
    assert [str(problem) for problem in default_problems(tomllib.loads("port = 0"), schema)] == [
        "cfg.port: 0 is less than the minimum 1"
    ]


def test_known_keys_include_those_of_all_subschemas() -> None:
    """Keys from `allOf`, conditionals and `$ref` are known.

    An explicit `additionalProperties` decides whether other keys are allowed.
    """
    schema = {
        "properties": {"a": {}, "t": {"properties": {"on": {"type": "boolean"}}}},
        "allOf": [{"properties": {"b": {}}}, {"$ref": "#/$defs/more"}],
        "if": {
            "properties": {"t": {"properties": {"on": {"const": True}}, "required": ["on"]}},
            "required": ["t"],
        },
        "then": {"properties": {"t": {"properties": {"cert": {}}, "required": ["cert"]}}},
        "$defs": {"more": {"properties": {"c": {}}}},
    }
    assert validate({"a": 1, "b": 2, "c": 3, "t": {"on": True, "cert": "x"}}, schema) == []
    assert validate({"t": {"on": True}}, schema) == ["cfg.t.cert: is required but missing"]
    assert [line.split(":")[0] for line in validate({"d": 1, "t": {"off": 1}}, schema)] == [
        "cfg.d",
        "cfg.t.off",
    ]
    assert validate({"x": 1}, {"properties": {"a": {}}, "additionalProperties": True}) == []
    assert validate({"hots": 1}, {"properties": {"host": {}}, "additionalProperties": False}) == [
        "cfg.hots: is not a known configuration key; did you mean host?"
    ]


def test_property_names_validates_the_keys_of_an_open_table() -> None:
    schema = {
        "properties": {
            "t": {"propertyNames": {"pattern": "^[a-z]+$"}, "additionalProperties": True}
        }
    }
    assert validate({"t": {"A": 1}}, schema) == [
        'cfg.t: has an invalid key: "A" does not match the pattern ^[a-z]+$'
    ]


@pytest.mark.parametrize(
    ("schema", "value", "problem"),
    [
        (False, 1, "cfg.a: 1 is not allowed here"),
        (
            {"prefixItems": [{}], "items": False},
            [1, 2],
            "cfg.a: a list of length 2 has too many entries (maximum 1)",
        ),
        (
            {"contains": {"const": 1}, "maxContains": 1},
            [1, 1],
            "cfg.a: a list of length 2 has too few or too many of the required entries",
        ),
        (
            {"pattern": "^[a-z]+$", "description": "a lower-case name"},
            "A",
            'cfg.a: "A" does not match the pattern ^[a-z]+$ (a lower-case name)',
        ),
        (
            {"not": {"const": 1, "description": "the plan sets it"}},
            1,
            "cfg.a: 1 is not allowed (the plan sets it)",
        ),
        (
            {"oneOf": [{}, {"type": "integer"}]},
            1,
            "cfg.a: 1 matches more than one of the 2 allowed forms",
        ),
        ({"dependentRequired": {"b": ["c"]}}, {"b": 1}, "cfg.a: c is required when b is set"),
        (
            {"anyOf": [{"type": "string"}, {"properties": {"port": {"type": "integer"}}}]},
            {"port": "x"},
            (
                "cfg.a: a table matches none of the 2 allowed forms; closest match: a.port: "
                '"x" is not an integer'
            ),
        ),
    ],
)
def test_rare_keywords_have_messages_too(schema: Any, value: Any, problem: str) -> None:
    assert validate({"a": value}, {"properties": {"a": schema}}) == [problem]


def test_string_too_long_for_pattern_matching_is_rejected() -> None:
    """The pattern is not evaluated, so a long string cannot slow down validation."""
    assert (
        "longer than 4096 characters"
        in validate({"a": "x" * 5000}, {"properties": {"a": {"pattern": "^x*$"}}})[0]
    )


@pytest.mark.parametrize(
    ("schema", "cause"),
    [
        ([], "not a JSON object"),
        (
            {"properties": {"a": {"maximun": 1}}},
            "#/properties/a: 'maximun' is not a supported keyword",
        ),
        ({"properties": {"a": {"type": "strin"}}}, '#/properties/a/type: .* did you mean "string"'),
        ({"required": ["a", 5]}, "#/required/1: 5 is not a string"),
        ({"maxLength": -1}, "#/maxLength: -1 is less than the minimum 0"),
        ({"properties": {"a": 5}}, "#/properties/a: must be a schema object"),
        ({"properties": 5}, "#/properties"),
        ({"$ref": "https://example.com/x.json"}, "refers to another document"),
        ({"$ref": "other.json#/x"}, "refers to another document"),
        ({"$ref": 5}, "refers to another document"),
        ({"properties": {"a": {"$ref": "#/$defs/b"}}}, "does not resolve to a schema"),
        ({"properties": {"a": {"$ref": "#/properties"}}}, "does not resolve to a schema"),
        ({"properties": {"a": {"$ref": "#"}}}, "is recursive"),
        ({"$defs": {"a": {"allOf": [{"$ref": "#/$defs/a"}]}}}, "is recursive"),
        ({"properties": {"a": {"pattern": "(a+)+$"}}}, "pattern"),
        ({"properties": {"a": {"pattern": "("}}}, "pattern"),
        ({"properties": {"a": {"format": "uri"}}}, "format 'uri' is not supported"),
        ({"properties": {"a": {"secret": "yes"}}}, "true or false"),
        ({"$schema": "http://json-schema.org/draft-07/schema#"}, "unsupported draft"),
        ({"properties": {"a": {"$id": "x"}}}, "only allowed at the top"),
        ({"patternProperties": {"a": {}}}, "not a supported keyword"),
        ({"$dynamicRef": "#a"}, "not a supported keyword"),
    ],
)
def test_invalid_or_unsupported_schema_is_rejected_with_a_reason(schema: Any, cause: str) -> None:
    with pytest.raises(ConfigError, match=cause.replace("$", r"\$")):
        load(schema)


@pytest.mark.parametrize("text", ["", "{", '{"a": 1, "a": 2}', '{"minimum": NaN}', "[]", '"x"'])
def test_invalid_json_document_is_rejected_with_the_file_name(text: str) -> None:
    with raises_error("config", thing="config.schema.json"):
        Schema.load(text, thing="config.schema.json")


def test_oversized_schema_raises_limit_error() -> None:
    """The limits cover size, depth and exponential expansion of references."""
    doubling = {
        "$defs": {f"d{n}": {"allOf": [{"$ref": f"#/$defs/d{n + 1}"}] * 2} for n in range(30)}
        | {"d30": {}}
    }
    nested: dict[str, Any] = {}
    for _ in range(60):
        nested = {"properties": {"a": nested}}
    for schema in ({**doubling, "$ref": "#/$defs/d0"}, nested):
        with pytest.raises(LimitError):
            load(schema)
    for text in (" " * 300_000, '{"not":' * 20_000 + "{}" + "}" * 20_000):
        with pytest.raises(LimitError):
            Schema.load(text, thing="config.schema.json")


def test_deeply_nested_configuration_raises_limit_error() -> None:
    deep: Any = 1
    for _ in range(3000):
        deep = {"free": deep}
    with pytest.raises(LimitError):
        load(SCHEMA).check(deep)


values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(["port", "db", "users", "name", "password", "x y"]), inner
        )
    ),
    max_leaves=8,
)


@given(st.dictionaries(st.sampled_from([*SCHEMA["properties"], "other"]), values))
def test_validation_of_arbitrary_data_is_deterministic_and_never_raises(
    config: dict[str, Any],
) -> None:
    problems = LOADED_SCHEMA.check(config)
    assert problems == LOADED_SCHEMA.check(config)
    assert all(problem.message for problem in problems)


LOADED_SCHEMA = load(SCHEMA)


def test_typographic_quotes_in_a_schema_are_reported() -> None:
    with pytest.raises(ConfigError, match="line 1, column 2: a typographic quotation mark"):
        Schema.load("{“type”: “object”}", thing="config.schema.json")


def test_the_name_of_a_key_is_shown_although_its_values_are_secret() -> None:
    schema = {
        "properties": {
            "accounts": {
                "propertyNames": {"pattern": "^[a-z]+$"},
                "additionalProperties": {"secret": True},
            }
        }
    }
    assert validate({"accounts": {"Laden": "x"}}, schema) == [
        'cfg.accounts: has an invalid key: "Laden" does not match the pattern ^[a-z]+$'
    ]


def test_top_level_secret_mark_hides_every_value() -> None:
    schema = load(
        {
            "secret": True,
            "properties": {"port": {"type": "integer"}, "db": {"type": "object"}},
            "additionalProperties": True,
        }
    )
    reference = {"secret": "env:PASSWORD"}
    config = {"port": 1, "db": {"password": "planted"}, "other": "planted", "known": reference}
    redacted = {"port": "***", "db": "***", "other": "***", "known": reference}
    assert public_values(config, schema) == redact(config, schema.secrets()) == redacted
    assert [
        problem.message
        for problem in schema.check({"port": "planted"})
        if "planted" in problem.message
    ] == []
