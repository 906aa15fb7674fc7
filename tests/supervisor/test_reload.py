"""Tests for configuration keys that a package's schema marks with `"reload": true`.

Changing such a key runs the reconfigure hook, which sends SIGHUP, instead of causing a restart. The
sample service records each start and SIGHUP ("hup") with its `word` setting, initially "first".
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import RECONFIGURE, RUN, install_package
from tests.support.supervisor.simulated_supervisor import simulated

WEB = "t/web/1.0/20260101000000"
SCHEMA = """{"type": "object", "properties": {
  "word": {"type": "string", "reload": true}, "crash": {"type": "boolean"},
  "stubborn": {"type": "boolean"}, "python": {"type": "string"}}}"""
RUN_WITH_WORD = RUN.replace("exec", "WORD={{sh cfg.word}} exec")


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def test_reloadable_key_reloads_and_other_key_restarts(
    root: Root,
) -> None:
    """This holds even if the run hook uses the reloadable key, and after a supervisor restart."""
    install_package(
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
        dry_run = host.apply("web.default", 1, 'word = "second"\n', dry_run=True)["effects"][0]
        assert dry_run["effect"] == "reconfigure"
        assert (
            host.apply("web.default", 1, 'word = "second"\n')["effects"][0]["effect"]
            == "reconfigure"
        )
        host.until(
            "the service has reloaded",
            lambda: host.recorded_events("web") == ["start first", "hup second"],
        )
        host.kill_supervisor()
        host.until_state("web", "ready")
        effect = host.apply("web.default", 2, 'word = "third"\n')["effects"][0]
        assert (effect["effect"], host.service_status("web")["pid"]) == ("reconfigure", pid)
        host.until(
            "the service has reloaded", lambda: host.recorded_events("web")[-1] == "hup third"
        )
        # The key `stubborn` is not marked as reloadable.
        effect = host.apply("web.default", 3, 'word = "third"\nstubborn = true\n')["effects"][0]
        assert effect["effect"] == "restart"
        assert "a change to stubborn requires a restart" in effect["because"]
        host.until(
            "the service has restarted", lambda: host.recorded_events("web")[-1] == "start third"
        )
        assert host.service_status("web")["pid"] != pid


def test_reloadable_key_restarts_service_without_reconfigure_hook(root: Root) -> None:
    """SIGHUP kills a program that does not handle it, so the package must opt in with a hook."""
    install_package(root, WEB, files={"config.schema.json": SCHEMA})
    with simulated(root) as host:
        host.load("t/web")
        assert (
            host.apply("web.default", 1, 'word = "second"\n')["effects"][0]["effect"] == "restart"
        )
        assert host.recorded_events("web") == ["start first", "term", "start second"]
