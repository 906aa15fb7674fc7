"""Options and messages of `stead rollout …` and `stead simulate` (cli/rollouts/rollout.py)."""

from __future__ import annotations

import getpass
import os
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

import stead
from supervisor.base.control import client
from supervisor.cli.rollouts import rollout
from supervisor.model.messages.deploy import GetRollout

RUNNING_ROLLBACK: dict[str, Any] = {
    "group": "web.default",
    "result": "turning back",
    "open": True,
    "rows": [],
}


@pytest.mark.parametrize("option", ["--release", "--to"])
@pytest.mark.parametrize("command", ["rollout start", "simulate"])
def test_deploy_and_rehearse_accept_the_same_release_options(
    command: str, option: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A user can turn a rehearsal into a real rollout by changing only the command name."""
    send = Mock(return_value=GetRollout.read_reply(RUNNING_ROLLBACK))
    monkeypatch.setattr(f"{stead.load(command).callback.__module__}.send", send)
    CliRunner().invoke(
        stead.load(command),
        ["web.default", option, "me/web/1.2.0", "--json"],
        catch_exceptions=False,
    )
    assert [call.args[1].release for call in send.call_args_list] == ["me/web/1.2.0"]


def test_a_user_without_a_name_can_control_rollouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """In a container the uid may have no entry in passwd."""
    requests: list[dict[str, Any]] = []
    monkeypatch.setattr(
        client, "send_raw", lambda _path, fields, *_: requests.append(fields) or RUNNING_ROLLBACK
    )
    monkeypatch.setattr(
        getpass, "getuser", Mock(side_effect=KeyError("getpwuid(): uid not found: 12345"))
    )
    CliRunner().invoke(stead.load("rollout pause"), ["web.default"], catch_exceptions=False)
    assert [fields["by"] for fields in requests] == [f"uid-{os.getuid()}"]


@pytest.mark.parametrize(("is_running", "expects_hint"), [(True, True), (False, False)])
def test_unfinished_rollback_prints_the_watch_command(
    is_running: bool, expects_hint: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without --wait, the command returns before the rollback finishes."""
    monkeypatch.setattr(
        client, "send_raw", lambda *_, **__: {**RUNNING_ROLLBACK, "open": is_running}
    )
    result = CliRunner().invoke(
        stead.load("rollout rollback"), ["web.default"], catch_exceptions=False
    )
    assert (
        "the rollout is still running; to follow it: stead rollout status web.default --watch"
        in result.output
    ) == expects_hint


def test_machine_readable_fields_appear_only_in_json(capsys: pytest.CaptureFixture[str]) -> None:
    status = GetRollout.read_reply(
        {**RUNNING_ROLLBACK, "can_skip": True, "is_manual_rollback": True}
    )
    rollout.show_rollout(status, as_json=False)
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == [
        "group",
        "result",
        "open",
    ]
    rollout.show_rollout(status, as_json=True)
    assert "can_skip" in capsys.readouterr().out
