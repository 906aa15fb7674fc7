"""An unexpected error in one service: the others, its process and the supervisor go on, and a
person finds out.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from tests.supervisor.real_supervisor import SERVICE_TOML, lay_package
from tests.supervisor.simulated_supervisor import Simulated, simulated

WEB, API = "t/web/1.0/20260101000000", "t/api/1.0/20260101000000"
Break = Callable[[bool], None]


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


@pytest.fixture
def broken(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Break:
    """Lets the function that the test names fail for the service `web`, and no longer."""
    module, owner, method = request.param
    kind, fails = getattr(import_module(module), owner), [False]
    real = getattr(kind, method)

    def planted(self: Any, *arguments: Any, **more: Any) -> Any:
        service = getattr(self, "_service", None) or getattr(self, "service", None) or self
        if fails[0] and service.name == "web":
            raise KeyError("planted")
        return real(self, *arguments, **more)

    monkeypatch.setattr(kind, method, planted)

    def set_to(now: bool) -> None:
        fails[0] = now

    return set_to


def both(host: Simulated) -> None:
    """Two services that run."""
    host.load("t/api")
    host.load("t/web", wait_s=0)


@pytest.mark.parametrize(
    ("broken", "early"),
    [
        (("supervisor.service.preparation", "Preparation", "_install_package"), True),
        (("supervisor.service.driver", "ServiceDriver", "_start_process"), True),
        (("supervisor.service.health_checks.health_monitor", "ServiceMonitor", "_get_probe"), True),
        (
            (
                "supervisor.service.config_files.reconfigure",
                "Reconfiguration",
                "_choose_action",
            ),
            False,
        ),
        (
            (
                "supervisor.service.config_files.configuration",
                "ServiceConfiguration",
                "take_snapshot",
            ),
            False,
        ),
        (("supervisor.service.published_state", "PublishedState", "_publish"), False),
    ],
    ids=lambda value: value[2] if isinstance(value, tuple) else "",
    indirect=["broken"],
)
def test_an_unexpected_error_stays_with_its_service(root: Root, broken: Break, early: bool) -> None:
    """Wherever it happens; when its cause is gone the service is as it should be."""
    lay_package(
        root,
        WEB,
        files={"service.toml": SERVICE_TOML + "[health]\nexec = 'true'\ninterval_s = 0.1\n"},
    )
    lay_package(root, API)
    with simulated(root) as host:
        broken(early)
        both(host)
        if not early:
            host.until_state("web", "ready")
            broken(True)
            root.user_config("web").parent.mkdir(parents=True)
            root.user_config("web").write_text('word = "second"\n')
        host.until("the error is shown", lambda: "internal error in " in host.row("web")["because"])
        assert "KeyError: 'planted'" in host.row("web")["because"]
        assert host.row("api")["state"] == "ready"
        entries = [json.loads(line) for line in host.settings.journal.read_text().splitlines()]
        assert any(
            "planted" in str(entry.get("traceback"))
            for entry in entries
            if entry["subject"] == "web"
        )
        broken(False)
        host.until_state("web", "ready")
        assert host.ask("stop", name="web")["state"] == "down"


@pytest.mark.parametrize(
    "broken",
    [
        ("supervisor.cluster.rollout.member", "LocalMember", "collect_inputs"),
        ("supervisor.cluster.rollout.preparation", "RolloutPreparation", "_install_and_render"),
    ],
    ids=lambda value: value[2],
    indirect=True,
)
def test_an_unexpected_error_in_a_rollout_stays_with_its_group(root: Root, broken: Break) -> None:
    """It goes on when the cause is gone."""
    lay_package(root, WEB)
    lay_package(root, API)
    with simulated(root, in_ring=True) as host:
        both(host)
        host.load(
            "t/web",
            force=True,
            strategy="rolling",
            policy={"min_healthy_time": "0.1s", "deadline": "20s"},
        )
        broken(True)
        host.ask("config apply", group="web.default", body=b'word = "second"\n', by="ann", wait_s=0)
        host.until(
            "the error is told", lambda: "KeyError: 'planted'" in host.settings.journal.read_text()
        )
        assert host.row("api")["state"] == "ready"
        broken(False)
        host.until(
            "it is done", lambda: host.ask("deploy status", group="web.default")["result"] == "done"
        )
