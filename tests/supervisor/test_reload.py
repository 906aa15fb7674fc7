"""Configuration that takes effect without a restart: a service that is told, and schemas that say
which keys those are.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import RECONFIGURE, RUN, lay_package
from tests.support.supervisor.simulated_supervisor import simulated

WEB = "t/web/1.0/20260101000000"
SCHEMA = """{"type": "object", "properties": {
  "word": {"type": "string", "reload": true}, "crash": {"type": "boolean"},
  "stubborn": {"type": "boolean"}, "python": {"type": "string"}}}"""
RUN_WITH_WORD = RUN.replace("exec", "WORD={{sh cfg.word}} exec")


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def test_a_marked_key_is_told_and_another_restarts_though_there_is_a_reconfigure_hook(
    root: Root,
) -> None:
    """Also where the run hook renders the marked key, and by a supervisor that has not started the
    process itself.
    """
    lay_package(
        root,
        WEB,
        files={
            "hooks/reconfigure": RECONFIGURE,
            "config.schema.json": SCHEMA,
            "hooks/run": RUN_WITH_WORD,
        },
    )
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        dry = host.apply("web.default", 1, 'word = "second"\n', dry_run=True)["effects"][0]
        assert dry["effect"] == "reconfigure"
        assert (
            host.apply("web.default", 1, 'word = "second"\n')["effects"][0]["effect"]
            == "reconfigure"
        )
        host.until("it was told", lambda: host.notes("web") == ["start first", "hup second"])
        host.kill_supervisor()
        host.until_state("web", "ready")
        effect = host.apply("web.default", 2, 'word = "third"\n')["effects"][0]
        assert (effect["effect"], host.row("web")["pid"]) == ("reconfigure", pid)
        host.until("it was told", lambda: host.notes("web")[-1] == "hup third")
        effect = host.apply("web.default", 3, 'word = "third"\nstubborn = true\n')["effects"][0]
        assert effect["effect"] == "restart"
        assert "a change to stubborn requires a restart" in effect["because"]
        host.until("it was restarted", lambda: host.notes("web")[-1] == "start third")
        assert host.row("web")["pid"] != pid


def test_a_marked_key_of_a_package_without_a_reconfigure_hook_restarts_it(root: Root) -> None:
    """HUP ends a program that does not know it; only the plan can say that its does."""
    lay_package(root, WEB, files={"config.schema.json": SCHEMA})
    with simulated(root) as host:
        host.load("t/web")
        assert (
            host.apply("web.default", 1, 'word = "second"\n')["effects"][0]["effect"] == "restart"
        )
        assert host.notes("web") == ["start first", "term", "start second"]
