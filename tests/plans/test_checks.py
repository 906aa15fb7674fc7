"""Run the checks that the plans in `plans/` define for their rendered configuration files.

test_every_plan.py runs the checks that need a running service.
"""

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
def test_render_only_checks_pass_without_building_or_starting_anything(
    plan: str, tmp_path: Path
) -> None:
    result = CliRunner().invoke(
        plan_test,
        [str(PROJECT / "plans" / plan), "--render-only", "--json", f"--root={tmp_path}"],
        standalone_mode=False,
    )
    assert result.return_value == 0, result.output
    report = json.loads(result.stdout)
    assert report["passed"]
    assert all(suite["checks"] and not suite["started"] for suite in report["suites"])
    assert not list(tmp_path.iterdir())
