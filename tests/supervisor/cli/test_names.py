"""Names that come from the user or the host, whatever these are called."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest

from hart.root import Root
from supervisor.api.commands.rings.sup_token import OPERATOR_NAME_PATTERN
from supervisor.cli.options import get_login_name
from supervisor.model.settings import Settings, check_name


def no_name() -> str:
    raise KeyError("getpwuid(): uid not found: 12345")


@pytest.mark.parametrize(
    ("user", "name"),
    [
        (no_name, f"uid-{os.getuid()}"),
        (lambda: "CORP\\\\ann", "CORP-ann"),
        (lambda: "ann smith", "ann-smith"),
        (lambda: "ann@corp", "ann@corp"),
    ],
)
def test_every_user_can_create_a_token_without_a_name(
    user: object, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In a container the user may have no name, and one of a directory has characters that names do
    not have.
    """
    monkeypatch.setattr("getpass.getuser", user)
    assert get_login_name() == name
    assert OPERATOR_NAME_PATTERN.fullmatch(get_login_name())


def test_a_host_joins_under_any_name_that_the_system_has(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As one that --hostname accepts."""
    for system, name in (
        ("web-1.example.org", "web-1.example.org"),
        ("Ann's PC", "Ann-s-PC"),
        ("x" * 70, "x" * 64),
    ):
        monkeypatch.setattr(socket, "gethostname", lambda system=system: system)
        assert Settings(root=Root(tmp_path)).effective_hostname == name
        check_name("host name", name)
