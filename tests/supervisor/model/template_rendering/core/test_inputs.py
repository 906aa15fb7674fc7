"""Tests for the digests that detect which inputs of a service's templates have changed.

Keys that the schema marks as reloadable are excluded, because changing them needs no restart.
"""

from __future__ import annotations

import datetime as dt
from typing import Any

from hart.toml import loads
from supervisor.model.storage.record import RunRecord, ServiceRecord
from supervisor.model.template_rendering.core.inputs import (
    COMBINED_KEY,
    INPUTS_MAX_BYTES,
    RenderInputs,
    compute_render_inputs,
    find_changed_keys,
)

RELOADABLE_KEYS = frozenset({"log", "limits.rate", "users.*.quota"})
CONFIG: dict[str, Any] = {
    "port": 80,
    "since": dt.date(2026, 1, 1),
    "log": {"level": "info", "to": ["a"]},
    "limits": {"rate": 5, "size": 6},
    "users": [{"name": "ann", "quota": 1}],
}


def compute_inputs(config: dict[str, Any], others: object = ()) -> RenderInputs:
    """Return the digests of a configuration and of `others`, which stands for the peers."""
    inputs = compute_render_inputs(config, RELOADABLE_KEYS, others)
    assert inputs is not None
    return inputs


def list_changed_keys(**changes: Any) -> list[str]:
    return find_changed_keys(compute_inputs(CONFIG), compute_inputs({**CONFIG, **changes}))


def test_reloadable_key_covers_its_nested_keys() -> None:
    assert list_changed_keys(log={"level": "debug"}) == []
    assert list_changed_keys(log={}) == []
    assert list_changed_keys(limits={"rate": 50, "size": 6}) == []
    assert list_changed_keys(users=[{"name": "ann", "quota": 9}]) == []


def test_changed_non_reloadable_keys_are_listed() -> None:
    assert list_changed_keys(port=81, since=dt.date(2026, 1, 2)) == ["port", "since"]
    assert list_changed_keys(limits={"rate": 50, "size": 7}) == ["limits.size"]
    assert list_changed_keys(users=[*CONFIG["users"], {"name": "bob", "quota": 1}]) == [
        "users[1].name"
    ]
    assert list_changed_keys(new=True) == ["new"]
    assert list_changed_keys(port="80") == ["port"]


def test_no_digests_are_computed_without_reloadable_keys() -> None:
    assert compute_render_inputs(CONFIG, frozenset(), ()) is None


def test_peer_changes_are_tracked_separately_from_configuration() -> None:
    before, after = compute_inputs(CONFIG, ("db", 1)), compute_inputs(CONFIG, ("db", 2))
    assert before.others != after.others
    assert find_changed_keys(before, after) == []


def test_record_stores_digests_but_no_values() -> None:
    """The record stores the input digests as `basis`."""
    inputs = compute_inputs({**CONFIG, "password": "hunter2-the-secret", 'odd "key"': 1})
    text = ServiceRecord(run=RunRecord(basis=inputs, applied={"run": "1"})).render()
    assert "hunter2" not in text
    assert ServiceRecord.parse(text, thing="it").run.basis == inputs
    assert ServiceRecord.parse(ServiceRecord().render(), thing="it").run.basis is None


def test_too_many_keys_are_combined_into_one_digest() -> None:
    """The record stays within its size limit, and changes are still detected."""
    many = {f"key{number}": number for number in range(INPUTS_MAX_BYTES // 16)}
    before, after = compute_inputs(many), compute_inputs({**many, "key7": 8})
    assert find_changed_keys(before, after) == [COMBINED_KEY]
    assert find_changed_keys(before, compute_inputs(many)) == []
    text = ServiceRecord(run=RunRecord(basis=before)).render()
    assert ServiceRecord.parse(text, thing="it").run.basis == before
    assert loads(text, thing="it")
