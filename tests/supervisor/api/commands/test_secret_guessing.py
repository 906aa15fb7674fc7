"""Tests that an unprivileged operator cannot use `config apply --dry-run` to guess a secret."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, config_template, install_package
from tests.support.supervisor.secret_operator import RemoteOperator
from tests.support.supervisor.simulated_supervisor import simulated

SCHEMA = json.dumps(
    {
        "properties": {"word": {"type": "string"}, "pin": {"type": "string", "secret": True}},
        "additionalProperties": True,
    }
)
FILES = {
    "config.schema.json": SCHEMA,
    "default.toml": f'{DEFAULT_TOML}pin = "0000"\n',
    "config/service.json": config_template(', "pin": "{{cfg.pin}}"'),
}


def run_dry_run(root: Root, applied: str, *, loaded: bool, **fields: Any) -> Any:
    """Store `applied`, then return the response and messages of an operator's dry run."""
    install_package(root, "t/web/1.0/20260101000000", files=FILES)
    with simulated(root, in_ring=True) as host:
        host.send_command("config apply", group="web.default", body=applied.encode(), wait_s=0)
        if loaded:
            host.load("t/web")
        return RemoteOperator(host, "operate").send_command(
            "config apply", group="web.default", dry_run=True, **fields
        ), host.progress_messages


@pytest.mark.parametrize("loaded", [True, False])
@pytest.mark.parametrize(
    ("applied", "guess"),
    [
        ('pin = "{}"', {"body": b'pin = "0000"'}),
        ('pin = "{}"', {"body": b'word = "other"\npin = "0000"'}),
        ('pin = "{}"', {"body": b"", "unset": ["pin"]}),
        ('pin = "{}"', {"body": b'word = "first"', "replace": True}),
        ('users = [{{pin = "{}"}}]', {"body": b'users = [{pin = "0000"}]'}),
    ],
)
def test_correct_and_incorrect_guesses_get_the_same_response(
    tmp_path: Path, applied: str, guess: dict[str, Any], loaded: bool
) -> None:
    """Each edit sets the PIN to 0000, either explicitly or by reverting it to the default."""
    right, wrong = (
        run_dry_run(Root(tmp_path / pin), applied.format(pin), loaded=loaded, **guess)
        for pin in ("0000", "4711")
    )
    assert right == wrong


def test_visible_values_are_still_compared(tmp_path: Path) -> None:
    response, _ = run_dry_run(
        Root(tmp_path), 'word = "same"\npin = "4711"', loaded=True, body=b'word = "same"'
    )
    assert (response["changed"], response["effects"][0]["effect"]) == (False, "nothing")
