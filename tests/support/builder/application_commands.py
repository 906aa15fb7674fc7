"""Run the builder's commands in-process, and locate the sample applications."""

from __future__ import annotations

from click.testing import CliRunner

from builder.cli import package, plan, plan_check
from tests.support.paths import PROJECT

APPLICATIONS = PROJECT / "tests/builder/applications"


def run(command: str, *args: str) -> str:
    """Run the Click command with this function name, assert success, and return its stdout."""
    result = CliRunner().invoke(
        (vars(plan) | vars(plan_check) | vars(package))[command],
        args,
        standalone_mode=False,
        catch_exceptions=False,
    )
    assert result.return_value in {None, 0}, result.output
    return result.stdout
