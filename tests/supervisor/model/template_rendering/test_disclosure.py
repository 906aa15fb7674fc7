"""Tests for redacting configuration values and exports at each disclosure level.

ALL shows everything, and UNMARKED hides the values that the schema marks as secret. PUBLIC shows
only ports and declared non-secret values.
"""

from __future__ import annotations

import json
from types import SimpleNamespace
from typing import Any, cast

import pytest

from hart.config.schema import Schema
from hart.ident import Ident
from hart.metafiles import Metadata
from hart.target import host_target
from supervisor.model.groups.census import GroupMember, Sys
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.template_rendering.disclosure import (
    Disclosure,
    is_port,
    public_exports,
    redact_config,
    redact_exports,
)
from supervisor.model.template_rendering.release import PreparedRelease

IDENT = Ident.parse_full("t/web/1.0/20260101000000")
SCHEMA = {
    "properties": {
        "word": {"type": "string"},
        "password": {"secret": True},
        "db": {"properties": {"host": {}, "token": {"secret": True}}},
    }
}
CFG = {
    "word": "w",
    "password": "p",
    "note": "n",
    "db": {"host": "h", "token": "t"},
    "srv": {"port": 80, "name": "s"},
}
# The values that the service shares with other services: export name to configuration key.
EXPORTS = {"http": "srv.port", "password": "password", "word": "word", "db": "db", "note": "note"}
SYS = Sys(version="1", member_id="ab" * 16, ip="192.0.2.1", hostname="h1")


def make_release(
    schema: dict[str, Any] | None,
    exports: dict[str, str] | None = None,
    exposes: tuple[int, ...] = (),
) -> PreparedRelease:
    metadata = Metadata(
        ident=IDENT,
        target=host_target(),
        exports=EXPORTS if exports is None else exports,
        exposes=exposes,
    )
    loaded = Schema.load(json.dumps(schema), thing="schema") if schema is not None else None
    return cast(
        PreparedRelease, SimpleNamespace(schema=loaded, package=SimpleNamespace(metadata=metadata))
    )


def test_each_disclosure_level_redacts_the_expected_values() -> None:
    release = make_release(SCHEMA)
    assert redact_config(release, CFG, Disclosure.ALL) == CFG
    assert redact_config(release, CFG, Disclosure.UNMARKED) == CFG | {
        "password": "***",
        "db": {"host": "h", "token": "***"},
    }
    assert redact_config(release, CFG, Disclosure.PUBLIC) == {
        "word": "w",
        "password": "***",
        "note": "***",
        "db": {"host": "h", "token": "***"},
        "srv": {"port": 80, "name": "***"},
    }


@pytest.mark.parametrize("release", [None, make_release(schema=None, exports={})])
def test_values_without_a_schema_are_hidden_only_from_the_public(
    release: PreparedRelease | None,
) -> None:
    hidden = {
        "word": "***",
        "password": "***",
        "note": "***",
        "db": {"host": "***", "token": "***"},
        "srv": {"port": "***", "name": "***"},
    }
    assert redact_config(release, CFG, Disclosure.PUBLIC) == hidden
    assert redact_config(release, CFG, Disclosure.UNMARKED) == CFG


def test_secret_port_is_hidden_even_if_exported() -> None:
    release = make_release({"properties": {"srv": {"properties": {"port": {"secret": True}}}}})
    assert redact_config(release, {"srv": {"port": 80}}, Disclosure.PUBLIC) == {
        "srv": {"port": "***"}
    }
    assert public_exports(release, {"http": 80}) == frozenset()


def test_port_is_recognized_by_name_or_by_being_exposed() -> None:
    release = make_release(schema=None, exports={"http": "web"}, exposes=(80,))
    assert [
        redact_config(release, {"web": value}, Disclosure.PUBLIC)["web"]
        for value in (80, 81, "80", True)
    ] == [80, "***", "80", "***"]
    assert [
        is_port(name, 80)
        for name in (
            "port",
            "http port",
            "ssl-port",
            "port-dns",
            "ports.dns",
            "httpPort",
            "admin_port",
        )
    ] == [True] * 7
    assert [
        is_port(name, 80) for name in ("passport", "portal", "report", "import_key", "pin")
    ] == [False] * 5
    assert [is_port("port", value) for value in (0, 65536, "x", "1" * 9999, 80.0, True, None)] == [
        False
    ] * 7


def test_export_is_public_only_if_all_its_values_are() -> None:
    """A table that contains a secret is passed to bound services but is not displayed."""
    exports = {
        "http": 80,
        "password": "p",
        "word": "w",
        "db": {"host": "h", "token": "t"},
        "note": "n",
    }
    assert public_exports(make_release(SCHEMA), exports) == {"http", "word"}
    assert public_exports(make_release(SCHEMA), {"db": {"host": "h"}}) == {"db"}
    assert public_exports(make_release(schema=None), exports) == {"http"}


def test_member_declares_its_own_public_exports() -> None:
    """For a member on an older version, the local schema is used.

    Without one, only ports are shown.
    """
    exports = {"port": 80, "password": "p", "word": "w"}

    def get_visible_exports(
        public: frozenset[str] | None, release: PreparedRelease | None
    ) -> dict[str, Any]:
        member = GroupMember(
            group=ServiceGroup("web", "default"),
            pkg=IDENT,
            sys=SYS,
            exports=exports,
            public_exports=public,
        )
        return redact_exports(member, release)

    assert get_visible_exports(frozenset({"word"}), make_release(SCHEMA)) == {
        "port": "***",
        "password": "***",
        "word": "w",
    }
    assert get_visible_exports(
        public=None, release=make_release(SCHEMA, EXPORTS | {"port": "port"})
    ) == {
        "port": 80,
        "password": "***",
        "word": "w",
    }
    assert get_visible_exports(public=None, release=None) == {
        "port": 80,
        "password": "***",
        "word": "***",
    }
