"""Tests for merging configuration layers and for reading a layer from the environment.

Later layers override earlier ones. A value's origin is the name of the layer that supplied it.
"""

from __future__ import annotations

from collections import UserDict
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.config.layers import dotted, environment_layer, layered, merge
from steadlib.errors import ConfigError
from tests.support.errors import raises_error

leaves = st.booleans() | st.integers() | st.text(max_size=3) | st.lists(st.integers(), max_size=2)
layers = st.dictionaries(
    st.sampled_from("abc"),
    st.recursive(leaves, lambda inner: st.dictionaries(st.sampled_from("abc"), inner, max_size=3)),
    max_size=3,
)


def reference_merge(base: Any, override: Any) -> Any:
    """Merge two layers with a simple reference implementation."""
    if not (isinstance(base, dict) and isinstance(override, dict)):
        return override
    return {
        key: reference_merge(base.get(key, {}), override[key]) if key in override else base[key]
        for key in [*base, *override]
    }


@given(layers, layers, layers)
def test_tables_merge_and_everything_else_is_replaced(
    one: dict[str, Any], two: dict[str, Any], three: dict[str, Any]
) -> None:
    """The later layer wins; arrays are replaced whole."""
    assert merge(one, two, three) == reference_merge(reference_merge(one, two), three)
    assert merge(one, one) == merge(one) == one


@given(layers, layers)
def test_each_value_records_its_source_layer(one: dict[str, Any], two: dict[str, Any]) -> None:
    """An origin names the last layer that holds that key with that value."""
    merged, origins = layered([("default", one), ("user", two)])
    by_name = {"default": one, "user": two}

    def look_up(table: Any, path: list[str]) -> Any:
        for key in path:
            table = table[key] if isinstance(table, dict) else None
        return table

    for key, origin in origins.items():
        path = key.split(".")
        assert look_up(by_name[origin], path) == look_up(merged, path)

    def count_leaves(table: dict[str, Any]) -> int:
        return sum(
            count_leaves(value) if isinstance(value, dict) and value else 1
            for value in table.values()
        )

    assert len(origins) == count_leaves(merged)


def test_mutating_the_result_does_not_change_the_layers() -> None:
    layer = {"t": {"list": [1, {"x": 2}]}}
    merged = merge(layer)
    merged["t"]["list"][1]["x"] = 3
    merged["t"]["more"] = 1
    assert layer == {"t": {"list": [1, {"x": 2}]}}


def test_table_and_scalar_replace_each_other_completely() -> None:
    merged, origins = layered(
        [
            ("default", {"a": 1, "b": {"x": 1}, "e": {}}),
            ("user", {"a": {"y": 2}, "b": 3}),
            ("ring", {"a": {}}),
        ]
    )
    assert merged == {"a": {"y": 2}, "b": 3, "e": {}}
    assert origins == {"a.y": "user", "b": "user", "e": "default"}


def test_keys_with_special_characters_are_quoted_as_in_toml() -> None:
    assert dotted(["a", "b.c", "", "d-e_1"]) == 'a."b.c"."".d-e_1'
    assert layered([("user", {"a b": UserDict({"c": 1})})])[1] == {'"a b".c': "user"}


@pytest.mark.parametrize("wrap", [lambda inner: {"a": inner}, lambda inner: {"a": [inner]}])
def test_deeply_nested_layer_is_rejected_by_name(wrap: Any) -> None:
    """The limit of 30 levels applies to both tables and arrays."""
    deep: Any = 1
    for _ in range(3000):
        deep = wrap(deep)
    with raises_error("limit", thing="configuration, user"):
        layered([("default", {}), ("user", deep)])


def test_the_depth_of_thirty_is_allowed() -> None:
    """Habitat has the same limit."""
    deep: Any = 1
    for _ in range(30):
        deep = {"a": deep}
    assert merge(deep) == deep


def test_environment_layer_accepts_toml_and_json() -> None:
    """STEAD_<NAME> overrides HAB_<NAME>. NAME is the uppercased package name with `_` for `-`."""
    environ = {
        "HAB_MY_APP": "port = 1\n[db]\nhost = 'x'",
        "STEAD_MY_APP": '{"db": {"port": 5432}}',
        "HAB_OTHER": "a = 1",
    }
    assert environment_layer("my-app", environ) == {"port": 1, "db": {"host": "x", "port": 5432}}
    assert environment_layer("nothing", environ) == {}
    assert environment_layer("my-app", {"HAB_MY_APP": ""}) == {}
    # Windows editors add a byte order mark.
    for text in ('\ufeff{"port": 1}', "\ufeffport = 1"):
        assert environment_layer("my-app", {"HAB_MY_APP": text}) == {"port": 1}


@pytest.mark.parametrize(
    ("name", "variable"),
    [
        ("token", "STEAD_TOKEN"),
        ("root", "STEAD_ROOT"),
        ("keys", "STEAD_KEYS"),
        ("origin", "HAB_ORIGIN"),
        ("auth-token", "HAB_AUTH_TOKEN"),
        ("depot-url", "STEAD_DEPOT_URL"),
        ("ring-key", "STEAD_RING_KEY"),
        ("gateway-auth-token", "STEAD_GATEWAY_AUTH_TOKEN"),
    ],
)
def test_reserved_variables_are_not_read_as_package_configuration(name: str, variable: str) -> None:
    """A package called `token` does not read the depot's token."""
    assert environment_layer(name, {variable: "secret"}) == {}


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("port", "neither TOML"),
        ("{", "neither TOML"),
        ('{"a": null}', "null"),
        ('{"a": NaN}', "NaN"),
        ('{"a": 1e999}', "too large"),
        ('{"a": 18446744073709551616}', "64 bits"),
        ('{"a": 1, "a": 2}', "duplicate key"),
        ('{"a": "\\ud800"}', "surrogates"),
        ('["a"', "neither TOML"),
        ('{"a":' * 40 + "1" + "}" * 40, "nested more than"),
        ('{"a":' * 100_000, "larger"),
        ('{"a":' * 20_000, "nested more than"),
        ("[" * 20_000, "nested more than"),
        ("a." * 200 + "b = 1", "parts"),
        ("secret-value", "neither TOML"),
    ],
)
def test_error_for_an_invalid_variable_shows_its_name_but_not_its_value(
    text: str, cause: str
) -> None:
    """The value may hold a secret."""
    with pytest.raises(ConfigError, match=cause) as caught:
        environment_layer("web", {"HAB_WEB": text})
    assert "HAB_WEB" in caught.value.thing  # `thing` is the subject of the error.
    assert "secret-value" not in str(caught.value)


@given(st.text(max_size=40))
def test_arbitrary_text_gives_a_table_or_config_error(text: str) -> None:
    with suppress(ConfigError):
        assert isinstance(environment_layer("web", {"HAB_WEB": text}), dict)
