"""Print what `stead status` has found, as text or as JSON."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from stead.hosts.options import show_equivalent_command
from steadlib.cli.console import show_fields, show_json, show_rows, warn
from steadlib.cli.problems import show_problem
from steadlib.errors import EXIT_DIFFERS
from supervisor.model.backups.data_loss import DataLoss
from supervisor.model.project_checks import VERDICTS, VISITOR_EFFECTS, Check, judge_project
from supervisor.model.verdict import Level

COLUMNS: Final = ("host", "service", "state", "release", "because")
DOUBTS: Final = (Level.AT_RISK, Level.UNVERIFIED)


class StatusRow(Struct):
    host: str
    service: str
    state: str
    release: str | None = None
    because: str = ""  # The reason why the service is not healthy.
    well: bool = False  # Whether the service is healthy.


class StatusReport(Struct, frozen=True, kw_only=True):
    checks: Sequence[Check]
    overview: Mapping[str, object]  # The project-wide fields, by their displayed names.
    rows: Sequence[StatusRow]
    losses: Sequence[DataLoss]
    updates: Sequence[str] = ()  # The warnings about outdated runtimes and databases.


def show_report(report: StatusReport, *, as_json: bool) -> int:
    """Print a report, and return the exit code."""
    level = judge_project(report.checks)
    if as_json:
        show_json(build_json(report))
    else:
        show_checks(report.checks)
        for update in report.updates:
            warn(update)
        show_equivalent_command(["svc", "status"], "each host")
        show_fields({"health": VERDICTS[level], **report.overview}, as_json=False)
        show_rows(report.rows, COLUMNS, as_json=False, empty_message="")
    return EXIT_DIFFERS if level is Level.FAILED else 0


def build_json(report: StatusReport) -> dict[str, object]:
    checks, level = report.checks, judge_project(report.checks)
    warnings = [check.summary for check in checks if check.result in DOUBTS]
    return {
        "health": VERDICTS[Level.FAILED if level is Level.FAILED else Level.PASSED],
        "verdict": VERDICTS[level],
        **report.overview,
        "data_at_risk": report.losses,
        "services": report.rows,
        "problems": [check.summary for check in checks if check.result is Level.FAILED],
        "warnings": [*warnings, *report.updates],
        "checks": checks,
    }


def show_checks(checks: Sequence[Check]) -> None:
    for check in checks:
        if check.result is Level.PASSED:
            continue
        symptoms = sorted(check.symptoms, key=lambda item: item.kind not in VISITOR_EFFECTS)
        show_problem(
            check.result,
            check.saw,
            [symptom.saw for symptom in symptoms],
            check.remedy,
            hidden_note=", which --json lists",
        )
