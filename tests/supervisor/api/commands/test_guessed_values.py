"""A dry run tells an operator without a right to secrets nothing about a hidden value."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import DEFAULT, config, lay_package
from tests.support.supervisor.secret_operator import Operator
from tests.support.supervisor.simulated_supervisor import simulated

SCHEMA = json.dumps(
    {
        "properties": {"word": {"type": "string"}, "pin": {"type": "string", "secret": True}},
        "additionalProperties": True,
    }
)
FILES = {
    "config.schema.json": SCHEMA,
    "default.toml": f'{DEFAULT}pin = "0000"\n',
    "config/service.json": config(', "pin": "{{cfg.pin}}"'),
}


def answer(root: Root, applied: str, *, loaded: bool, **fields: Any) -> Any:
    lay_package(root, "t/web/1.0/20260101000000", files=FILES)
    with simulated(root, in_ring=True) as host:
        host.ask("config apply", group="web.default", body=applied.encode(), wait_s=0)
        if loaded:
            host.load("t/web")
        return Operator(host, "operate").ask(
            "config apply", group="web.default", dry_run=True, **fields
        ), host.said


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
def test_a_right_guess_gets_the_answer_of_a_wrong_one(
    tmp_path: Path, applied: str, guess: dict[str, Any], loaded: bool
) -> None:
    right, wrong = (
        answer(Root(tmp_path / pin), applied.format(pin), loaded=loaded, **guess)
        for pin in ("0000", "4711")
    )
    assert right == wrong


def test_visible_values_are_still_compared(tmp_path: Path) -> None:
    found, _ = answer(
        Root(tmp_path), 'word = "same"\npin = "4711"', loaded=True, body=b'word = "same"'
    )
    assert (found["changed"], found["effects"][0]["effect"]) == (False, "nothing")
