"""Options and messages of `stead deploy …` and `stead rehearse` (cli/rollouts/rollout.py)."""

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

OPEN: dict[str, Any] = {"group": "web.default", "result": "turning back", "open": True, "rows": []}


@pytest.mark.parametrize("option", ["--release", "--to"])
@pytest.mark.parametrize("command", ["deploy start", "rehearse"])
def test_a_release_is_named_in_the_same_way_everywhere(
    command: str, option: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A rehearsal becomes the rollout by changing its first words."""
    send = Mock(return_value=GetRollout.read_reply(OPEN))
    monkeypatch.setattr(rollout, "send", send)
    CliRunner().invoke(
        stead.load(command),
        ["web.default", option, "me/web/1.2.0", "--json"],
        catch_exceptions=False,
    )
    assert [call.args[1].release for call in send.call_args_list] == ["me/web/1.2.0"]


def test_a_user_without_a_name_can_control_rollouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """In a container the uid may have no entry in passwd."""
    asked: list[dict[str, Any]] = []
    monkeypatch.setattr(client, "send_raw", lambda _path, fields, *_: asked.append(fields) or OPEN)
    monkeypatch.setattr(
        getpass, "getuser", Mock(side_effect=KeyError("getpwuid(): uid not found: 12345"))
    )
    CliRunner().invoke(stead.load("deploy pause"), ["web.default"], catch_exceptions=False)
    assert [fields["by"] for fields in asked] == [f"uid-{os.getuid()}"]


@pytest.mark.parametrize(("still", "said"), [(True, True), (False, False)])
def test_an_unfinished_rollback_has_the_command_to_watch_it(
    still: bool, said: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The command returns before the members are back, unless --wait is given."""
    monkeypatch.setattr(client, "send_raw", lambda *_, **__: {**OPEN, "open": still})
    done = CliRunner().invoke(
        stead.load("deploy rollback"), ["web.default"], catch_exceptions=False
    )
    assert (
        "the rollout is still running; to follow it: stead rollout status web.default --watch"
        in done.output
    ) == said


def test_fields_for_programs_are_printed_only_as_json(capsys: pytest.CaptureFixture[str]) -> None:
    status = GetRollout.read_reply({**OPEN, "can_skip": True, "is_manual_rollback": True})
    rollout.show_rollout(status, as_json=False)
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == [
        "group",
        "result",
        "open",
    ]
    rollout.show_rollout(status, as_json=True)
    assert "can_skip" in capsys.readouterr().out
