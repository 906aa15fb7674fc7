"""Tests of converting arbitrary login names and hostnames to names that Stead accepts."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest

from hart.root import Root
from supervisor.api.commands.rings.sup_token import OPERATOR_NAME_PATTERN
from supervisor.client.login_name import get_login_name
from supervisor.model.settings import Settings, check_name


def raise_unknown_uid() -> str:
    raise KeyError("getpwuid(): uid not found: 12345")


@pytest.mark.parametrize(
    ("getuser", "name"),
    [
        (raise_unknown_uid, f"uid-{os.getuid()}"),
        (lambda: "CORP\\\\ann", "CORP-ann"),
        (lambda: "ann smith", "ann-smith"),
        (lambda: "ann@corp", "ann@corp"),
    ],
)
def test_login_name_is_converted_to_a_valid_operator_name(
    getuser: object, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A container user may have no name, and directory services allow additional characters."""
    monkeypatch.setattr("getpass.getuser", getuser)
    assert get_login_name() == name
    assert OPERATOR_NAME_PATTERN.fullmatch(get_login_name())


def test_system_hostname_is_converted_to_a_valid_host_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for system, name in (
        ("web-1.example.org", "web-1.example.org"),
        ("Ann's PC", "Ann-s-PC"),
        ("x" * 70, "x" * 64),
    ):
        monkeypatch.setattr(socket, "gethostname", lambda system=system: system)
        assert Settings(root=Root(tmp_path)).effective_hostname == name
        check_name("host name", name)
