"""Tests of the client side of `stead svc`: warnings, options and reply parsing."""

from __future__ import annotations

import subprocess
import sys
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner

import stead
from steadlib.cli.sections import get_parameter_names
from steadlib.limits import COMMAND_WAIT_S
from steadlib.messages import to_plain
from supervisor.base.control.messages import Request
from supervisor.cli.host import sup
from supervisor.cli.load_options import LOAD_OPTIONS
from supervisor.cli.services import svc
from supervisor.model.messages.service import (
    AbsentService,
    BundleRow,
    LoadOptions,
    ServiceResult,
    UnloadService,
)
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.messages.supervisor import GetSupervisorStatus
from supervisor.model.spec.update_policy import POLICY_KEYS


@pytest.mark.parametrize("options", [[], ["--json"]])
def test_data_notice_is_printed_as_a_warning(
    options: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """With --json, the notice is part of the result instead."""
    notice = (
        "started without files that acme/web/1.0/20260101000000 has written into its package: "
        "orders.db"
    )
    row: dict[str, Any] = {"service": "web", "state": "ready", "because": "healthy", "data": notice}
    monkeypatch.setattr(svc, "send", lambda _, request: request.read_reply(row))
    monkeypatch.setattr(svc, "require_supported_supervisor", lambda _: None)
    result = CliRunner().invoke(
        stead.load("svc load"), ["me/web", *options], catch_exceptions=False
    )
    assert result.exit_code == 0
    if options:
        assert f"web {notice}" not in result.stderr
        assert notice in result.stdout
    else:
        assert f"web {notice}" in result.stderr
        assert notice not in result.stdout


@pytest.mark.parametrize(
    ("options", "wait_s"),
    [(["--no-wait"], 0), (["--wait", "5"], 5), ([], None)],
)
@pytest.mark.parametrize(
    "command",
    [
        "svc load me/web",
        "svc restart web",
        "svc stop web",
        "svc start web",
        "svc unload web",
        "sup term",
    ],
)
def test_service_commands_accept_wait_and_no_wait(
    command: str, options: list[str], wait_s: float | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """docs/reference/services.md documents these options for every command."""
    requests: list[Any] = []

    def send(_: object, request: Request[Any]) -> object:
        if isinstance(request, GetSupervisorStatus):
            return SimpleNamespace(holder_pid=0)
        requests.append(request)
        return request.read_reply(
            {"service": "web", "state": "ready", "because": "", "stopped": []}
        )

    group, name, *rest = command.split()
    monkeypatch.setattr(svc if group == "svc" else sup, "send", send)
    monkeypatch.setattr(svc, "require_supported_supervisor", lambda _: None)
    result = CliRunner().invoke(
        stead.load(f"{group} {name}"), [*rest, *options], catch_exceptions=False
    )
    default_s = 0 if name == "load" else COMMAND_WAIT_S
    assert (result.exit_code, requests[-1].wait_s) == (0, default_s if wait_s is None else wait_s)


def test_every_load_option_is_a_field_of_the_request() -> None:
    """An option without a field would be dropped silently."""
    assert get_parameter_names(LOAD_OPTIONS) - POLICY_KEYS == set(LoadOptions.__struct_fields__) - {
        "policy",
        "unset",
    }


ROW = ServiceRow(service="web", state="down", bundle="me/shop")


@pytest.mark.parametrize(
    "result",
    [
        ROW,
        AbsentService("web", "down"),
        BundleRow(service="shop", state="down", because="", services={"web": ROW}),
    ],
)
def test_each_kind_of_result_is_recognized(result: ServiceResult) -> None:
    assert UnloadService.read_reply(to_plain(result)) == result


def test_the_status_command_imports_no_heavy_library() -> None:
    program = "import sys, stead; stead.load('svc status'); print(*sys.modules)"
    modules = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    ).stdout.split()
    assert not {"asyncio", "ctypes", "hashlib", "nacl", "ssl", "tomllib", "zoneinfo"} & set(modules)
