"""Tests for secret references in a service's configuration, using a simulated supervisor.

`host.apply()` takes a group, a version number and the configuration. A status's `because` is the
reason for the service's state, and an error's `next` is the suggested next step.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ServiceError, SteadError
from supervisor.service.preparation import Preparation
from tests.support.supervisor.real_supervisor import RECONFIGURE, RUN, install_package
from tests.support.supervisor.secret_service import (
    FILES,
    WEB,
    read_config_mode,
    read_rendered_password,
)
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated


def collect_visible_output(host: SimulatedSupervisor) -> str:
    """Return the status, configuration and log output, in which no secret value may appear."""
    responses = [
        host.send_command("status"),
        host.send_command("config show", target="web", reveal=True),
        host.send_command("config history", group="web.default"),
    ]
    return f"{responses} {host.log()}"


def test_changed_file_secret_restarts_the_service(tmp_path: Path) -> None:
    root, file = Root(tmp_path / "root"), tmp_path / "db"
    file.write_text("first-secret\n")
    install_package(root, WEB, files=FILES)
    with simulated(root, allowed_secrets=(f"file:{file}",), secret_period_s=1) as host:
        host.load("t/web")
        host.apply("web.default", 1, f'password = {{ secret = "file:{file}" }}', wait_s=20)
        assert read_rendered_password(root) == "first-secret"
        # Only the file that contains the secret is private.
        assert (read_config_mode(root, "service.json"), read_config_mode(root, "public.json")) == (
            "0o600",
            "0o740",
        )
        pid = host.service_status("web")["pid"]
        file.write_text("second-secret\n")
        host.until_restarted("web", pid)
        assert read_rendered_password(root) == "second-secret"
        pid = host.service_status("web")["pid"]
        # The service keeps running while the secret is missing, even under a new supervisor.
        file.unlink()
        host.until("the failure is logged", lambda: "using the last known value" in host.log())
        host.kill_supervisor()
        host.until(
            "the new supervisor waits for the secret",
            lambda: "is waiting for secret" in host.service_status("web")["degraded"],
        )
        assert host.service_status("web")["pid"] == pid, "the service must keep running"
        assert read_rendered_password(root) == "second-secret"
        # The same value returns, so no restart is needed.
        file.write_text("second-secret")
        host.until("the service has recovered", lambda: not host.service_status("web")["degraded"])
        assert host.service_status("web")["pid"] == pid
        output = collect_visible_output(host)
        assert f"file:{file}" in output
        assert "first-secret" not in output
        assert "second-secret" not in output


def test_start_waits_for_a_disallowed_secret_and_suggests_a_fix(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = Root(tmp_path / "root")
    install_package(root, WEB, files=FILES)
    for name, value in {"DB_PASSWORD": "of-the-env", "OTHER": "of-another"}.items():
        monkeypatch.setenv(name, value)
    with simulated(root, allowed_secrets=("env:DB_*",), secret_period_s=1) as host:
        host.apply("web.default", 1, 'password = { secret = "env:OTHER" }', wait_s=0)
        with pytest.raises(SteadError):
            host.load("t/web", wait_s=2)
        row = host.service_status("web")
        assert "is waiting for secret env:OTHER" in row["because"]
        assert "--allow-secret env:OTHER" in row["because"]
        host.apply("web.default", 2, 'password = { secret = "env:DB_PASSWORD" }', wait_s=20)
        host.until_state("web", "ready")
        assert read_rendered_password(root) == "of-the-env"
        assert "of-the-env" not in collect_visible_output(host)


def test_a_configuration_with_an_unreadable_secret_is_not_applied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The command fails, and the service keeps its current configuration."""
    root = Root(tmp_path / "root")
    install_package(root, WEB, files=FILES)
    for name, value in {"DB_PASSWORD": "of-the-env"}.items():
        monkeypatch.setenv(name, value)
    with simulated(root, allowed_secrets=("env:*",), secret_period_s=1) as host:
        host.apply("web.default", 1, 'password = { secret = "env:DB_PASSWORD" }', wait_s=0)
        host.load("t/web")
        with pytest.raises(ServiceError, match="is waiting for secret env:MISSING") as caught:
            host.apply("web.default", 2, 'password = { secret = "env:MISSING" }', wait_s=20)
        assert caught.value.next == "apply a corrected configuration"
        assert read_rendered_password(root) == "of-the-env"


def test_schema_violation_is_reported_without_the_secret_value(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = Root(tmp_path / "root")
    install_package(root, WEB, files={**FILES, "hooks/reconfigure": RECONFIGURE})
    for name, value in {"LONG": "x" * 41, "RIGHT": "as-it-should-be"}.items():
        monkeypatch.setenv(name, value)
    with simulated(root, allowed_secrets=("env:*",), secret_period_s=1) as host:
        host.load("t/web")
        with pytest.raises(SteadError) as caught:
            host.apply("web.default", 1, 'password = { secret = "env:LONG" }', wait_s=20)
        assert "password: the value is longer than 40 characters" in str(caught.value)
        pid = host.service_status("web")["pid"]
        host.apply("web.default", 1, 'password = { secret = "env:RIGHT" }', wait_s=20)
        assert read_rendered_password(root) == "as-it-should-be"
        assert host.service_status("web")["pid"] == pid, "the reconfigure hook must avoid a restart"


def test_apply_waits_for_the_result_while_the_service_is_retrying(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A failed service passes through `waiting` before each start.

    The test extends this to one second.
    """
    original_prepare = Preparation._prepare

    async def prepare_slowly(preparation: Preparation) -> object:
        await asyncio.sleep(1)
        return await original_prepare(preparation)

    monkeypatch.setattr(Preparation, "_prepare", prepare_slowly)
    root = Root(tmp_path / "root")
    install_package(
        root,
        WEB,
        files=FILES
        | {"hooks/run": RUN.replace("exec", 'test "{{cfg.password}}" = wrong && exit 7\nexec')},
    )
    with simulated(root, in_ring=True) as host:
        host.load("t/web")
        member = host.send_command("sup status")["member_id"]
        result = host.stead(
            "config", "apply", "--secret", "web.default", "password", "--for", member, stdin="right"
        )
        assert "is applied" in result.stdout + result.stderr
        assert (
            host.stead(
                "config", "apply", "--secret", "web.default", "password", stdin="wrong"
            ).returncode
            == 11  # The exit code for a service failure.
        )
        host.until_state("web", "waiting")
        result = host.stead("config", "apply", "--secret", "web.default", "password", stdin="right")
        assert "in use by web" in result.stdout + result.stderr
        assert host.service_status("web")["state"] == "ready"
