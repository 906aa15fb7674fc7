"""The checks of the plans: of rendered files here, of running services in test_every_plan.py."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from builder.cli.plan_test import plan_test
from tests.support.paths import PROJECT


@pytest.mark.parametrize(
    "plan", ["redis", "guestbook", "notice-board", "short-links", "node-users"]
)
def test_rendered_files(plan: str, tmp_path: Path) -> None:
    """In a fraction of a second, since nothing is built or started."""
    done = CliRunner().invoke(
        plan_test,
        [str(PROJECT / "plans" / plan), "--render-only", "--json", f"--root={tmp_path}"],
        standalone_mode=False,
    )
    assert done.return_value == 0, done.output
    report = json.loads(done.stdout)
    assert report["passed"]
    assert all(suite["checks"] and not suite["started"] for suite in report["suites"])
    assert not list(tmp_path.iterdir())
