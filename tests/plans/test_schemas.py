"""Tests that the configuration schemas in `plans/` reject values that would lock users out."""

from __future__ import annotations

from typing import Any

import pytest

from hart.config.schema import Schema
from tests.support.paths import PROJECT

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAINW7co3h1uIDVstEp4nwgXO99SLcE0BsmSM/RTrBNmav"
PRIVATE = (
    "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXktdjEAAAAABG5vbmUAAAAEbm9uZQAAAAAAAAAB\n"
    "-----END OPENSSH PRIVATE KEY-----"
)


def validate(plan: str, config: dict[str, Any]) -> list[str]:
    schema = Schema.load((PROJECT / "plans" / plan / "config.schema.json").read_text(), thing=plan)
    return [str(problem) for problem in schema.check(config, complete=False)]


@pytest.mark.parametrize(
    "name",
    ["port", "Port", "listen_addresses", "data_directory", "HBA_FILE", "unix_socket_directories"],
)
def test_postgresql_settings_cannot_override_managed_parameters(name: str) -> None:
    """On a different port, for example, neither probes nor clients could reach the server."""
    (problem,) = validate("postgresql", {"settings": {name: "5433"}})
    assert (
        f'"{name}" is not allowed (set port and listen at the top level, not in [settings]'
        in problem
    )


def test_other_parameters_are_accepted_in_any_letter_case() -> None:
    assert (
        validate(
            "postgresql",
            {"port": 5433, "settings": {"Work_Mem": "16MB", "DateStyle": "ISO", "report_port": 1}},
        )
        == []
    )


@pytest.mark.parametrize(
    "entry",
    [
        KEY,
        f"{KEY} alice@laptop",
        f"{KEY} alice@laptop\r",
        f'command="/usr/bin/backup --all",no-pty {KEY} backup',
        "sk-ssh-ed25519@openssh.com AAAAGnNrLXNzaC1lZDI1NTE5QG9wZW5zc2guY29tAAAAIA alice",
        "ecdsa-sha2-nistp256 AAAAE2VjZHNhLXNoYTItbmlzdHAyNTYAAAAIbmlzdHAyNTYAAABBBA== alice",
        "ssh-rsa AAAAB3NzaC1yc2EAAAADAQABAAABgQC7 alice",
        "# her laptop",
        "",
    ],
)
def test_valid_authorized_keys_line_is_accepted(entry: str) -> None:
    assert validate("node-users", {"users": {"alice": {"ssh_keys": [entry]}}}) == []


@pytest.mark.parametrize(
    "entry",
    [
        "not a key",
        "ssh-ed25519 AAAA… alice@laptop",
        PRIVATE,
        f"{KEY} a\n{KEY} b",
        KEY[:30],
        "alice@laptop",
    ],
)
def test_invalid_ssh_key_is_rejected(entry: str) -> None:
    """Otherwise it would replace the user's working key."""
    problems = validate("node-users", {"users": {"alice": {"ssh_keys": [KEY, entry]}}})
    assert any(
        problem.startswith("cfg.users.alice.ssh_keys[1]: ")
        and "one" in problem
        and "per entry" in problem
        for problem in problems
    )


@pytest.mark.parametrize(
    ("name", "account", "is_valid"),
    [
        ("1-My.shop", {"database": "Shop_1.a-b"}, True),
        ("shop", {"database": "a'b"}, False),
        ("shop", {"database": "postgres"}, False),
        ("postgres", {"database": "shop"}, False),
        ("shop_b", {"database": "shop", "role": "shop"}, False),
    ],
)
def test_postgresql_account_may_name_its_database(
    name: str, account: dict[str, str], is_valid: bool
) -> None:
    assert (validate("postgresql", {"accounts": {name: account}}) == []) == is_valid
