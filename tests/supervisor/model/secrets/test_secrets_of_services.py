"""References to secrets in the configuration of services: read, refreshed, waited for, and in no
other place.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ServiceError, SteadError
from supervisor.service.preparation import Preparation
from tests.support.supervisor.real_supervisor import RECONFIGURE, RUN, lay_package
from tests.support.supervisor.secret_service import FILES, WEB, mode, password
from tests.support.supervisor.simulated_supervisor import Simulated, simulated


def seen(host: Simulated) -> str:
    """Everything that a person or another host may read of it."""
    answers = [
        host.ask("status"),
        host.ask("config show", target="web", reveal=True),
        host.ask("config history", group="web.default"),
    ]
    return f"{answers} {host.log()}"


def test_a_secret_of_a_file_is_read_and_a_changed_one_restarts_the_service(tmp_path: Path) -> None:
    root, file = Root(tmp_path / "root"), tmp_path / "db"
    file.write_text("first-secret\n")
    lay_package(root, WEB, files=FILES)
    with simulated(root, allowed_secrets=(f"file:{file}",), secret_period_s=1) as host:
        host.load("t/web")
        host.apply("web.default", 1, f'password = {{ secret = "file:{file}" }}', wait_s=20)
        assert password(root) == "first-secret"
        assert (mode(root, "service.json"), mode(root, "public.json")) == ("0o600", "0o740")
        pid = host.row("web")["pid"]
        file.write_text("second-secret\n")
        host.until_again("web", pid)
        assert password(root) == "second-secret"
        pid = host.row("web")["pid"]
        file.unlink()
        host.until("the reason is told", lambda: "using the last known value" in host.log())
        host.kill_supervisor()
        host.until(
            "the next supervisor waits for it",
            lambda: "is waiting for secret" in host.row("web")["degraded"],
        )
        assert host.row("web")["pid"] == pid, "it runs on with its file"
        assert password(root) == "second-secret"
        file.write_text("second-secret")
        host.until("all is well", lambda: not host.row("web")["degraded"])
        assert host.row("web")["pid"] == pid
        told = seen(host)
        assert f"file:{file}" in told
        assert "first-secret" not in told
        assert "second-secret" not in told


def test_a_start_waits_for_a_secret_and_says_what_to_do(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = Root(tmp_path / "root")
    lay_package(root, WEB, files=FILES)
    for name, value in {"DB_PASSWORD": "of-the-env", "OTHER": "of-another"}.items():
        monkeypatch.setenv(name, value)
    with simulated(root, allowed_secrets=("env:DB_*",), secret_period_s=1) as host:
        host.apply("web.default", 1, 'password = { secret = "env:OTHER" }', wait_s=0)
        with pytest.raises(SteadError):
            host.load("t/web", wait_s=2)
        row = host.row("web")
        assert "is waiting for secret env:OTHER" in row["because"]
        assert "--allow-secret env:OTHER" in row["because"]
        host.apply("web.default", 2, 'password = { secret = "env:DB_PASSWORD" }', wait_s=20)
        host.until_state("web", "ready")
        assert password(root) == "of-the-env"
        assert "of-the-env" not in seen(host)


def test_a_configuration_with_an_unreadable_secret_is_not_applied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The service keeps the one that it has, and the command fails."""
    root = Root(tmp_path / "root")
    lay_package(root, WEB, files=FILES)
    for name, value in {"DB_PASSWORD": "of-the-env"}.items():
        monkeypatch.setenv(name, value)
    with simulated(root, allowed_secrets=("env:*",), secret_period_s=1) as host:
        host.apply("web.default", 1, 'password = { secret = "env:DB_PASSWORD" }', wait_s=0)
        host.load("t/web")
        with pytest.raises(ServiceError, match="is waiting for secret env:MISSING") as caught:
            host.apply("web.default", 2, 'password = { secret = "env:MISSING" }', wait_s=20)
        assert caught.value.next == "apply a corrected configuration"
        assert password(root) == "of-the-env"


def test_a_value_that_the_schema_refuses_is_refused_without_being_quoted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = Root(tmp_path / "root")
    lay_package(root, WEB, files={**FILES, "hooks/reconfigure": RECONFIGURE})
    for name, value in {"LONG": "x" * 41, "RIGHT": "as-it-should-be"}.items():
        monkeypatch.setenv(name, value)
    with simulated(root, allowed_secrets=("env:*",), secret_period_s=1) as host:
        host.load("t/web")
        with pytest.raises(SteadError) as caught:
            host.apply("web.default", 1, 'password = { secret = "env:LONG" }', wait_s=20)
        assert "password: the value is longer than 40 characters" in str(caught.value)
        pid = host.row("web")["pid"]
        host.apply("web.default", 1, 'password = { secret = "env:RIGHT" }', wait_s=20)
        assert password(root) == "as-it-should-be"
        assert host.row("web")["pid"] == pid, "its reconfigure hook was enough"


def test_a_new_value_is_awaited_also_while_the_service_is_tried_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A failed service is waiting for a moment, each time before it starts: here for a second."""
    make_ready = Preparation._prepare

    async def slowly(preparation: Preparation) -> object:
        await asyncio.sleep(1)
        return await make_ready(preparation)

    monkeypatch.setattr(Preparation, "_prepare", slowly)
    root = Root(tmp_path / "root")
    lay_package(
        root,
        WEB,
        files=FILES
        | {"hooks/run": RUN.replace("exec", 'test "{{cfg.password}}" = wrong && exit 7\nexec')},
    )
    with simulated(root, in_ring=True) as host:
        host.load("t/web")
        member = host.ask("sup status")["member_id"]
        told = host.stead(
            "config", "apply", "--secret", "web.default", "password", "--for", member, stdin="right"
        )
        assert "is applied" in told.stdout + told.stderr
        assert (
            host.stead(
                "config", "apply", "--secret", "web.default", "password", stdin="wrong"
            ).returncode
            == 11
        )
        host.until_state("web", "waiting")
        told = host.stead("config", "apply", "--secret", "web.default", "password", stdin="right")
        assert "in use by web" in told.stdout + told.stderr
        assert host.row("web")["state"] == "ready"
