"""Tests for deciding whether changed files require a restart, a reload or only a rewrite.

The dictionaries map file paths or configuration keys to digests. A schema can mark keys as
reloadable. `choose_file_action()` takes the old and new files, and then the old and new inputs.
RECONFIGURE reloads the service through its reconfigure hook.
"""

from __future__ import annotations

import pytest

from supervisor.model.template_rendering.core.inputs import RenderInputs
from supervisor.model.template_rendering.core.restart_or_reload import (
    FileAction,
    choose_file_action,
)

BASE = {"hooks/run": "1", "hooks/init": "1", "config/app.json": "1", "hooks/health-check": "1"}
WITH_HOOK = {**BASE, "hooks/reconfigure": "1"}


@pytest.mark.parametrize(
    ("applied", "changes", "action", "reason"),
    [
        (BASE, {}, FileAction.NOTHING, "no rendered file has changed"),
        (BASE, {"config/app.json": "2"}, FileAction.RESTART, "config/app.json"),
        (WITH_HOOK, {"config/app.json": "2"}, FileAction.RECONFIGURE, "config/app.json"),
        (WITH_HOOK, {"hooks/reconfigure": "2"}, FileAction.RECONFIGURE, "hooks/reconfigure"),
        (WITH_HOOK, {"config/app.json": "2", "hooks/run": "2"}, FileAction.RESTART, "hooks/run"),
        (WITH_HOOK, {"hooks/init": "2"}, FileAction.RESTART, "hooks/init"),
        (BASE, {"hooks/post-run": "1"}, FileAction.RESTART, "hooks/post-run"),
        (BASE, {"run": "1"}, FileAction.RESTART, "run"),
        (BASE, {"hooks/health-check": "2"}, FileAction.REWRITE, "hooks/health-check"),
        (WITH_HOOK, {"hooks/post-stop": "1"}, FileAction.REWRITE, "hooks/post-stop"),
        (WITH_HOOK, {"config/new.json": "1"}, FileAction.RECONFIGURE, "config/new.json"),
    ],
)
def test_first_matching_rule_decides_and_reason_names_the_files(
    applied: dict[str, str], changes: dict[str, str], action: FileAction, reason: str
) -> None:
    verdict = choose_file_action(applied, {**applied, **changes})
    assert verdict.action is action
    assert reason in verdict.reason


def test_removed_file_is_a_change() -> None:
    without = {path: digest for path, digest in WITH_HOOK.items() if path != "config/app.json"}
    assert choose_file_action(WITH_HOOK, without).action is FileAction.RECONFIGURE


# Digests of the non-reloadable keys. `others` is the digest of the service's peers.
BEFORE = RenderInputs(keys={"port": "1", "name": "1"}, others="1")
PORT_CHANGED = RenderInputs(keys={"port": "2", "name": "1"}, others="1")
PEERS_CHANGED = RenderInputs(keys={"port": "1", "name": "1"}, others="2")
BOTH_CHANGED = RenderInputs(keys={"port": "2", "name": "2"}, others="2")


@pytest.mark.parametrize(
    ("applied", "changes", "new_inputs", "action", "reason"),
    [
        # Only reloadable keys changed.
        (
            WITH_HOOK,
            {"config/app.json": "2"},
            BEFORE,
            FileAction.RECONFIGURE,
            "do not require a restart",
        ),
        (
            WITH_HOOK,
            {"hooks/run": "2", "hooks/health-check": "2"},
            BEFORE,
            FileAction.RECONFIGURE,
            "hooks/run changed, and the changed settings",
        ),
        (
            WITH_HOOK,
            {"hooks/reconfigure": "2"},
            BEFORE,
            FileAction.RECONFIGURE,
            "hooks/reconfigure",
        ),
        (
            WITH_HOOK,
            {"hooks/run": "2", "hooks/init": "2"},
            BEFORE,
            FileAction.RESTART,
            "hooks/init",
        ),
        (WITH_HOOK, {"hooks/health-check": "2"}, BEFORE, FileAction.REWRITE, "hooks/health-check"),
        (WITH_HOOK, {}, BEFORE, FileAction.NOTHING, "no rendered file has changed"),
        (BASE, {"config/app.json": "2"}, BEFORE, FileAction.RESTART, "no reconfigure hook"),
        (BASE, {"hooks/run": "2"}, BEFORE, FileAction.RESTART, "hooks/run"),
        # A non-reloadable key changed.
        (
            WITH_HOOK,
            {"config/app.json": "2"},
            PORT_CHANGED,
            FileAction.RESTART,
            "config/app.json changed, and a change to port requires a restart",
        ),
        (WITH_HOOK, {"hooks/run": "2"}, PORT_CHANGED, FileAction.RESTART, "hooks/run changed"),
        (
            WITH_HOOK,
            {"hooks/health-check": "2"},
            PORT_CHANGED,
            FileAction.REWRITE,
            "hooks/health-check",
        ),
        (WITH_HOOK, {"config/app.json": "2"}, BOTH_CHANGED, FileAction.RESTART, "name, port"),
        # The peers changed, but no non-reloadable key did.
        (
            WITH_HOOK,
            {"config/app.json": "2"},
            PEERS_CHANGED,
            FileAction.RECONFIGURE,
            "config/app.json changed",
        ),
        (WITH_HOOK, {"hooks/run": "2"}, PEERS_CHANGED, FileAction.RESTART, "hooks/run"),
        # No key is reloadable, or the inputs are unknown.
        (
            WITH_HOOK,
            {"config/app.json": "2"},
            None,
            FileAction.RECONFIGURE,
            "config/app.json changed",
        ),
        (WITH_HOOK, {"hooks/run": "2"}, None, FileAction.RESTART, "hooks/run"),
    ],
)
def test_reloadable_keys_reconfigure_and_other_keys_restart(
    applied: dict[str, str],
    changes: dict[str, str],
    new_inputs: RenderInputs | None,
    action: FileAction,
    reason: str,
) -> None:
    verdict = choose_file_action(applied, {**applied, **changes}, BEFORE, new_inputs)
    assert verdict.action is action
    assert reason in verdict.reason


def test_file_rules_apply_if_previous_inputs_are_unknown() -> None:
    assert (
        choose_file_action(WITH_HOOK, {**WITH_HOOK, "hooks/run": "2"}, None, BEFORE).action
        is FileAction.RESTART
    )
    assert (
        choose_file_action(
            WITH_HOOK, {**WITH_HOOK, "config/app.json": "2"}, None, PORT_CHANGED
        ).action
        is FileAction.RECONFIGURE
    )


def test_reason_lists_at_most_five_keys() -> None:
    new_inputs = RenderInputs(keys={f"key{number}": "2" for number in range(9)}, others="1")
    verdict = choose_file_action(
        WITH_HOOK,
        {**WITH_HOOK, "config/app.json": "2"},
        RenderInputs(keys={}, others="1"),
        new_inputs,
    )
    assert "key0, key1, key2, key3, key4 and 4 more" in verdict.reason
