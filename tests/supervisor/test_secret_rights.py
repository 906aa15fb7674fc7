"""Tests that operators without the `administer` role cannot obtain secrets.

They must not be able to point a setting that the service prints at a secret, or read secrets in
logs. The sample service prints its `word` setting but not `other`.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from steadlib.errors import DeniedError
from tests.support.supervisor.real_supervisor import RUN, install_package
from tests.support.supervisor.secret_operator import RemoteOperator
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

WEB = "t/web/1.0/20260101000000"
PLANTED = "planted-in-the-environment"
PRINTED_SECRET, UNPRINTED_SECRET = (
    b'word = { secret = "env:PLANTED" }\n',
    b'other = { secret = "env:PLANTED" }\n',
)


@pytest.fixture
def host(
    tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[SimulatedSupervisor]:
    """Yield a host that runs `web` with the update strategy given as the fixture's parameter."""
    root = Root(tmp_path / "root")
    monkeypatch.setenv("PLANTED", PLANTED)
    install_package(root, WEB)
    with simulated(root, in_ring=True, allowed_secrets=("env:PLANTED",)) as simulated_host:
        simulated_host.load("t/web", strategy=request.param)
        yield simulated_host


def assert_denied(operator: RemoteOperator, command: str, **fields: Any) -> None:
    with pytest.raises(DeniedError, match="requires the administer role"):
        operator.send_command(command, group="web.default", **fields)


@pytest.mark.parametrize("host", ["none"], indirect=True)
def test_operator_cannot_add_secret_reference_through_config_commands(
    host: SimulatedSupervisor,
) -> None:
    host.apply("web.default", 1, PRINTED_SECRET.decode(), wait_s=60)
    host.apply("web.default", 2, UNPRINTED_SECRET.decode(), replace=True, wait_s=60)
    operator = RemoteOperator(host, "operate")
    assert_denied(operator, "config apply", body=PRINTED_SECRET)
    assert_denied(operator, "config apply", body=PRINTED_SECRET, dry_run=True)
    assert_denied(operator, "config apply", body=PRINTED_SECRET, replace=True)
    assert_denied(operator, "config revert", version=1)
    # The client cannot claim privileges through a request field.
    assert_denied(operator, "config revert", version=1, unprivileged=False)
    assert (
        operator.send_command("config apply", group="web.default", body=b'word = "second"\n')[
            "version"
        ]
        == 3
    )
    RemoteOperator(host, "administer").send_command("config revert", group="web.default", version=1)
    host.until(
        "the service has the secret", lambda: f"start {PLANTED}" in host.recorded_events("web")
    )


@pytest.mark.parametrize("host", ["rolling"], indirect=True)
def test_operator_cannot_add_secret_reference_through_rollout_commands(
    host: SimulatedSupervisor,
) -> None:
    """This includes restoring a reference that an administrator has removed."""
    for number, body in enumerate((PRINTED_SECRET, UNPRINTED_SECRET), 1):
        host.send_command("deploy start", group="web.default", body=body, replace=True, wait_s=60)
        assert host.service_status("web")["config"] == number
    operator = RemoteOperator(host, "operate")
    assert_denied(operator, "deploy start", body=PRINTED_SECRET)
    assert_denied(operator, "deploy start", config=1)
    assert_denied(operator, "deploy rollback")
    assert_denied(operator, "config revert", version=1)
    host.send_command("deploy rollback", group="web.default", wait_s=60)
    host.until("version 1 is active again", lambda: host.service_status("web")["config"] == 1)
    # A retry would restore the reference in version 2, which the administrator rolls back here.
    host.send_command("deploy start", group="web.default", config=2, wait_s=60)
    host.send_command("deploy rollback", group="web.default", wait_s=60)
    assert_denied(operator, "deploy retry")


def test_logs_redact_previous_configuration_values(tmp_path: Path) -> None:
    """A password that this host has rejected or replaced may still be in use elsewhere."""
    root = Root(tmp_path / "root")
    install_package(
        root, WEB, files={"hooks/run": RUN.replace("exec", "echo uses {{cfg.word}}\nexec", 1)}
    )
    with simulated(root, in_ring=True) as host:
        host.apply("web.default", 1, 'word = "planted-first"\n', wait_s=0)
        host.load("t/web")
        for number, word in enumerate(("planted-second", "third"), 2):
            host.apply("web.default", number, f'word = "{word}"\n', wait_s=60)
        administrator = RemoteOperator(host, "administer")
        host.until("the latest value is logged", lambda: "uses third" in administrator.logs("web"))
        viewer_logs = RemoteOperator(host, "view").logs("web")
        assert viewer_logs.count("uses ") == 3  # One line per configuration.
        assert "planted" not in viewer_logs
