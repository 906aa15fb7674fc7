"""Tests of how `config apply` merges an edit into a service group's stored configuration.

The last tests cover `config show --why`, which lists a key's value in each configuration layer.
"""

from __future__ import annotations

from functools import partial
from typing import Any

import pytest

from hart.config.layers import key_path, redact
from steadlib.errors import DeniedError, FormatError, InputError, NotFoundError
from supervisor.api.commands.configuration.config_change import (
    ConfigEdit,
    compose_document,
    describe_empty_input,
    remove_keys,
)
from supervisor.api.commands.configuration.config_view import list_layer_values
from supervisor.model.groups.config import ConfigDocument
from tests.support.errors import raises_error
from tests.support.ring.records import WEB

STORED = ConfigDocument(version=4, text='port = 1 # ours\n[http]\nhost = "a"\n')


def apply_edit(
    raw: str, before: ConfigDocument | None = STORED, current: int = 4, **options: Any
) -> ConfigDocument:
    """Apply the TOML text `raw` to the document `before`, whose version is `current`."""
    return compose_document(
        ConfigEdit(group=WEB, body=raw.encode(), by="ann", reason="so", **options), before, current
    )


def test_edit_is_merged_into_the_stored_configuration() -> None:
    document = apply_edit("[http]\nproxy = true\n")
    assert document.parse_table(WEB) == {"port": 1, "http": {"host": "a", "proxy": True}}
    assert (document.version, document.author, document.reason) == (5, "ann", "so")
    assert apply_edit("x = 1", before=None, current=0).text == "x = 1", (
        "the first version is stored verbatim"
    )


def test_replace_discards_the_stored_configuration() -> None:
    assert apply_edit("port = 2 # new\n", replaces_all=True).text == "port = 2 # new\n"


@pytest.mark.parametrize(
    ("unset", "remaining"),
    [(("port",), {"http": {"host": "a"}}), (("http.host",), {"port": 1}), (("http",), {"port": 1})],
)
def test_unset_removes_keys_and_prunes_empty_tables(
    unset: tuple[str, ...], remaining: dict[str, Any]
) -> None:
    assert apply_edit("", unset_keys=unset).parse_table(WEB) == remaining


def test_unsetting_a_missing_key_fails() -> None:
    for key in ("nothing", "http.nothing", "port.deeper"):
        with pytest.raises(NotFoundError):
            apply_edit("", unset_keys=(key,))
    with pytest.raises(NotFoundError):
        apply_edit("", before=None, current=0, unset_keys=("port",))


@pytest.mark.parametrize("raw", ["", "port = 1", '[http]\nhost = "a"\n'])
def test_edit_without_changes_creates_no_new_version(raw: str) -> None:
    assert apply_edit(raw) is STORED


@pytest.mark.parametrize(
    ("raw", "options", "expected"),
    [
        (
            "",
            {"replaces_all": True},
            "2 key(s) of web.default to their defaults; to undo: stead config revert web.default 4",
        ),
        ("# only this\n", {"replaces_all": True}, "2 key(s) of web.default to their defaults"),
        ("", {}, "nothing changes"),
        ("", {"unset_keys": ("port",)}, ""),
        ("port = 2", {"replaces_all": True}, ""),
    ],
)
def test_empty_input_produces_a_warning(raw: str, options: dict[str, Any], expected: str) -> None:
    """Empty input often means that an earlier command in the pipeline failed."""
    warning = describe_empty_input(
        ConfigEdit(group=WEB, body=raw.encode(), by="ann", reason="", **options), STORED
    )
    if expected:
        assert expected in warning
    else:
        assert not warning


@pytest.mark.parametrize("raw", ["port = 1.0", "port = true", 'port = "1"'])
def test_changing_the_type_of_a_value_creates_a_new_version(raw: str) -> None:
    """Python treats 1, 1.0 and True as equal, but templates and schemas do not."""
    assert apply_edit(raw).version == 5


def test_explicit_version_must_be_newer_than_the_current_one() -> None:
    assert apply_edit("port = 1", version=9).version == 9
    with raises_error("conflict", thing="configuration 4 of web.default", current=4):
        apply_edit("port = 2", version=4)


def test_wrong_expected_version_is_rejected_and_reports_the_current_one() -> None:
    assert apply_edit("port = 2", expected_version=4).version == 5
    with raises_error("conflict", thing="configuration of web.default", current=4):
        apply_edit("port = 2", expected_version=3)


def test_unreadable_configuration_can_be_replaced_but_not_merged() -> None:
    broken = ConfigDocument(version=4, text="", read_error="cannot be read: it has no text")
    with pytest.raises(FormatError) as caught:
        apply_edit("port = 2", broken)
    assert "--replace" in caught.value.next
    assert apply_edit("port = 2", broken, replaces_all=True).text == "port = 2"


@pytest.mark.parametrize("raw", ["port = ", "\udc00", "a = 1\na = 2"])
def test_invalid_toml_is_rejected(raw: str) -> None:
    with pytest.raises((InputError, UnicodeEncodeError)):
        apply_edit(raw)


@pytest.mark.parametrize(
    ("key", "path"),
    [
        ("a", ["a"]),
        ("a.b.c", ["a", "b", "c"]),
        ('a."odd key".b', ["a", "odd key", "b"]),
        ("1", ["1"]),
    ],
)
def test_key_paths_use_toml_syntax(key: str, path: list[str]) -> None:
    assert key_path(key) == path


@pytest.mark.parametrize(
    "key", ["", ".", "a b", "a = 1", "a\nb", "a.", "[a]", "#", "a=1#", ".".join("a" * 99)]
)
def test_invalid_key_path_is_rejected(key: str) -> None:
    with pytest.raises(InputError):
        key_path(key)


def test_deeply_nested_key_can_be_removed() -> None:
    assert remove_keys({"a": {"b": {"c": 1}}, "d": 2}, ("a.b.c",), WEB) == {"d": 2}


WITH_REFERENCES = ConfigDocument(
    version=4,
    text='password = { secret = "env:A" }\nword = "a"\n[db]\ntokens = [{ secret = "env:B" }]\n',
)


@pytest.mark.parametrize(
    ("raw", "options"),
    [
        ('word = { secret = "env:A" }', {}),
        ('word = { secret = "env:A" }', {"unset_keys": ("password",)}),
        ('password = { secret = "env:C" }', {}),
        ('[db]\ntokens = ["x", { secret = "env:B" }]', {}),
        ('word.secret = "env:A"', {}),
        ('word = { secret = "env:A" }', {"replaces_all": True}),
    ],
)
def test_only_administrators_can_add_or_move_a_secret_reference(
    raw: str, options: dict[str, Any]
) -> None:
    """Otherwise, an operator could move a secret to a key that the service logs."""
    assert apply_edit(raw, WITH_REFERENCES, privileged=True, **options).version == 5
    with raises_error("denied", thing="configuration of web.default", status=403):
        apply_edit(raw, WITH_REFERENCES, **options)
    with pytest.raises(DeniedError):
        apply_edit(raw, before=None, current=0)


def test_any_operator_can_keep_or_remove_a_secret_reference() -> None:
    assert apply_edit('word = "b"', WITH_REFERENCES).version == 5
    assert (
        apply_edit(
            'word = "b"\npassword = { secret = "env:A" }', WITH_REFERENCES, replaces_all=True
        ).version
        == 5
    )
    assert apply_edit("", WITH_REFERENCES, unset_keys=("password", "db")).parse_table(WEB) == {
        "word": "a"
    }


def test_unset_cannot_turn_a_table_into_a_secret_reference() -> None:
    """A table is only a reference if `secret` is its sole key."""
    before = apply_edit('word = { secret = "env:A", x = 1 }', before=None, current=0)
    with pytest.raises(DeniedError):
        apply_edit("", before, before.version, unset_keys=("word.x",))


LAYERS: list[tuple[str, dict[str, Any]]] = [
    ("package", {"port": 1, "http": {"host": "a", "token": "x"}}),
    ("environment", {}),
    ("user.toml", {"port": 2, "http": {"token": "y"}}),
    ("version 3 of web.default", {"port": 3}),
]
MERGED_CONFIG = {"port": 3, "http": {"host": "a", "token": "y"}}


def test_why_lists_the_value_of_each_layer_and_marks_the_winner() -> None:
    rows = list_layer_values("port", LAYERS, MERGED_CONFIG, redact=dict)
    assert [(row.layer, row.value, row.wins) for row in rows] == [
        ("version 3 of web.default", 3, True),
        ("user.toml", 2, False),
        ("environment", None, False),
        ("package", 1, False),
    ]


def test_why_redacts_secrets_in_every_layer() -> None:
    for key in ("http.token", "http"):
        rows = list_layer_values(
            key, LAYERS, MERGED_CONFIG, partial(redact, secrets={"http.token"})
        )
        assert "'x'" not in str(rows)
        assert "'y'" not in str(rows)
        assert "***" in str(rows)
    assert (
        list_layer_values("http.token", LAYERS, MERGED_CONFIG, partial(redact, secrets={"http"}))[
            0
        ].value
        == "***"
    )


def test_why_marks_every_layer_that_contributes_to_a_table() -> None:
    assert [
        row.layer
        for row in list_layer_values("http", LAYERS, MERGED_CONFIG, redact=dict)
        if row.wins
    ] == [
        "user.toml",
        "package",
    ]


def test_why_suggests_a_correction_for_a_misspelled_key() -> None:
    with pytest.raises(NotFoundError) as caught:
        list_layer_values("http.hots", LAYERS, MERGED_CONFIG, redact=dict)
    assert "http.host" in caught.value.next
