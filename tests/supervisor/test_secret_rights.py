"""An operator without a right to secrets cannot let a service print one by a change of its
configuration, and reads none in logs.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from steadlib.errors import DeniedError
from tests.support.supervisor.real_supervisor import RUN, lay_package
from tests.support.supervisor.secret_operator import Operator
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

WEB = "t/web/1.0/20260101000000"
PLANTED = "planted-in-the-environment"
SHOWN, HIDDEN = b'word = { secret = "env:PLANTED" }\n', b'other = { secret = "env:PLANTED" }\n'


@pytest.fixture
def host(
    tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Simulated]:
    root = Root(tmp_path / "root")
    monkeypatch.setenv("PLANTED", PLANTED)
    lay_package(root, WEB)
    with simulated(root, in_ring=True, allowed_secrets=("env:PLANTED",)) as found:
        found.load("t/web", strategy=request.param)
        yield found


def refused(operator: Operator, command: str, **fields: Any) -> None:
    with pytest.raises(DeniedError, match="requires the administer role"):
        operator.ask(command, group="web.default", **fields)


@pytest.mark.parametrize("host", ["none"], indirect=True)
def test_no_command_for_configuration_adds_a_reference(host: Simulated) -> None:
    host.apply("web.default", 1, SHOWN.decode(), wait_s=60)
    host.apply("web.default", 2, HIDDEN.decode(), replace=True, wait_s=60)
    operator = Operator(host, "operate")
    refused(operator, "config apply", body=SHOWN)
    refused(operator, "config apply", body=SHOWN, dry_run=True)
    refused(operator, "config apply", body=SHOWN, replace=True)
    refused(operator, "config revert", version=1)
    refused(operator, "config revert", version=1, unprivileged=False)
    assert (
        operator.ask("config apply", group="web.default", body=b'word = "second"\n')["version"] == 3
    )
    Operator(host, "administer").ask("config revert", group="web.default", version=1)
    host.until("it is in force", lambda: f"start {PLANTED}" in host.notes("web"))


@pytest.mark.parametrize("host", ["rolling"], indirect=True)
def test_no_command_for_rollouts_adds_a_reference(host: Simulated) -> None:
    """Also none that brings back what an administrator has taken out."""
    for number, body in enumerate((SHOWN, HIDDEN), 1):
        host.ask("deploy start", group="web.default", body=body, replace=True, wait_s=60)
        assert host.row("web")["config"] == number
    operator = Operator(host, "operate")
    refused(operator, "deploy start", body=SHOWN)
    refused(operator, "deploy start", config=1)
    refused(operator, "deploy rollback")
    refused(operator, "config revert", version=1)
    host.ask("deploy rollback", group="web.default", wait_s=60)
    host.until("it is in force again", lambda: host.row("web")["config"] == 1)
    host.ask("deploy start", group="web.default", config=2, wait_s=60)
    host.ask("deploy rollback", group="web.default", wait_s=60)
    refused(operator, "deploy retry")


def test_logs_show_no_values_that_the_configuration_had_before(tmp_path: Path) -> None:
    """A password that was refused, or is replaced on this host first, is still used elsewhere."""
    root = Root(tmp_path / "root")
    lay_package(
        root, WEB, files={"hooks/run": RUN.replace("exec", "echo uses {{cfg.word}}\nexec", 1)}
    )
    with simulated(root, in_ring=True) as host:
        host.apply("web.default", 1, 'word = "planted-first"\n', wait_s=0)
        host.load("t/web")
        for number, word in enumerate(("planted-second", "third"), 2):
            host.apply("web.default", number, f'word = "{word}"\n', wait_s=60)
        administrator = Operator(host, "administer")
        host.until("the last one is used", lambda: "uses third" in administrator.logs("web"))
        shown = Operator(host, "view").logs("web")
        assert (shown.count("uses "), "planted" in shown) == (3, False)
