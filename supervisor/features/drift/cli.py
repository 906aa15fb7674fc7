"""The `stead verify` command, which detects and repairs drift or runs package checks.

Drift is any difference between the files on disk and what Stead rendered or installed.
"""

from __future__ import annotations

from pathlib import Path

import click

from hart.checks.core.check_file import read_checks
from hart.checks.core.compare import CheckOutcome, CheckResult
from hart.checks.core.report import any_failed, format_results, summarize_results
from hart.cli.checks import paint_outcome
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_lines, show_rows
from steadlib.cli.file_arguments import read_argument_text
from steadlib.cli.options import json_option, root_option
from steadlib.errors import EXIT_DIFFERS
from steadlib.limits import CHECK_FILE_MAX
from supervisor.client.sending import send
from supervisor.features.drift.messages import CheckRow, RunChecks, Verify
from supervisor.features.drift.rules import RepairOutcome


@declare.command(
    "verify", "Detect and repair drift on this host", section=declare.Section.RUN, scope="host"
)
@click.argument("service", required=False)
@root_option
@click.option("--report-only", is_flag=True, help="Report differences without repairing them.")
@click.option(
    "--checks",
    is_flag=True,
    help="Run the packages' checks against the running services instead of checking for drift.",
)
@click.option(
    "--checks-from",
    multiple=True,
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Run the checks in FILE instead of the packages' checks; may be repeated.",
)
@json_option
def verify(
    service: str | None,
    root: str | None,
    report_only: bool,
    checks: bool,
    checks_from: tuple[Path, ...],
    as_json: bool,
) -> int:
    """Detect and repair changes to the files of services and their packages.

    The files are compared with what Stead rendered and installed. No service is restarted. The
    supervisor also runs this check periodically (see stead sup run --verify-period).

    \b
    Exit codes:
      0   no drift was found, or all drift was repaired; with --checks, all checks passed
      12  drift could not be repaired, or --report-only found drift; with --checks, a check failed
    """
    if checks or checks_from:
        return verify_checks(service, root, checks_from, as_json=as_json)
    result = send(root, Verify(name=service, report_only=report_only))
    findings = result.findings
    if as_json:
        show_json(result)
    elif findings:
        show_rows(
            findings,
            ("outcome", "subject", "kind", "path", "because"),
            as_json=False,
            empty_message="",
        )
    unrepaired = sum(row.outcome == RepairOutcome.NOT_REPAIRED for row in findings)
    repaired = sum(row.outcome == RepairOutcome.REPAIRED for row in findings)
    if not as_json:
        say(
            f"{repaired} repaired, {unrepaired} not repaired"
            if unrepaired or repaired
            else "no drift"
        )
    return EXIT_DIFFERS if unrepaired else 0


def verify_checks(
    service: str | None, root: str | None, files: tuple[Path, ...], *, as_json: bool
) -> int:
    """Run the checks, print the results grouped by service, and return the exit code."""
    texts = []
    for file in files:
        texts.append(read_argument_text(file, limit=CHECK_FILE_MAX))
        # Validate the file locally so that errors are reported with their line numbers.
        read_checks(texts[-1], thing=str(file))
    response = send(root, RunChecks(name=service, texts=texts or None))
    results_by_service = {
        name: [to_result(row) for row in response.checks if row.service == name]
        for name in response.services
    }
    all_results = [result for result_list in results_by_service.values() for result in result_list]
    if as_json:
        show_json(response)
    else:
        for name, service_results in results_by_service.items():
            heading = f"{name}: {summarize_results(service_results)}"
            show_lines([heading, *format_results(service_results, paint_outcome)])
        say(summarize_results(all_results) if results_by_service else "no services are loaded")
    return EXIT_DIFFERS if any_failed(all_results) else 0


def to_result(row: CheckRow) -> CheckResult:
    return CheckResult(
        check=row.check,
        outcome=CheckOutcome(row.outcome),
        expected=row.expected,
        found=row.found,
        seconds=row.seconds,
    )
