"""Run a package's checks against its running service, for `stead verify --checks`.

Nothing is changed or repaired. The checks are rendered with the same context as the service's own
templates and run sequentially in a thread. Commands run as the service's user with the environment
of its hooks. Secrets are redacted from all results.

If the service is not ready, its readiness check fails and the other checks are skipped. If an
operator has stopped the service, all checks are skipped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from hart.checks.collect import CheckEnvironment, run_check
from hart.checks.core.check_file import parse_checks
from hart.checks.core.compare import CheckOutcome, CheckResult, evaluate_check
from hart.checks.core.kinds import AWS_PREFIX, Check
from hart.checks.core.rendering import render_check, service_url
from hart.metafiles import read_bounded
from hart.toml import loads
from steadlib.background import run_in_thread
from steadlib.clouds.registry import Feature
from steadlib.errors import SteadError
from steadlib.limits import CHECK_FILE_MAX
from steadlib.text import decode_text
from supervisor.base import clock
from supervisor.holder.processtree import iter_instance_pids
from supervisor.model.lifecycle.events import ServiceHealth, ServiceState
from supervisor.model.template_rendering.rendering import refresh_context
from supervisor.service.status import describe_status, is_between_runs

if TYPE_CHECKING:
    from supervisor.service.instance import Service

AWS_CHECK_RETRY_S: Final = 5.0  # The retry interval for a check that calls an AWS API.
CHECK_FILE_NAME: Final = "checks.toml"  # The name of the check file in a package.
READINESS_CHECK: Final = "service ready"


async def check_service(service: Service, check_texts: Sequence[str] | None) -> list[CheckResult]:
    """Run a service's checks and return the results.

    `check_texts` holds the contents of the check files, or is None to use the package's check file.
    An invalid check counts as failed.
    """
    prepared = service.run.prepared  # The package and account, once the start has been prepared.
    strict = prepared is None or prepared.package.metadata.strict_templates
    checks, invalid = load_checks(service, check_texts, strict=strict)
    if readiness_result := check_readiness(service):
        return [
            readiness_result,
            *(
                CheckResult(
                    check=skipped_check.title,
                    outcome=CheckOutcome.SKIPPED,
                    found="the service is not ready",
                )
                for skipped_check in checks
            ),
        ]
    results = [check_health(service), *invalid]
    if local_checks := [check for check in checks if not check.kind.startswith(AWS_PREFIX)]:
        run = CheckRun(
            local_checks,
            build_check_context(service),
            build_check_environment(service),
            strict=strict,
        )
        try:
            results += await run_in_thread(run.run_all, name="checks", nice=0)
        finally:
            run.is_cancelled = True  # Stop the thread if the client has disconnected.
    results += [
        await run_aws_check(check, service, strict=strict)
        for check in checks
        if check.kind.startswith(AWS_PREFIX)
    ]
    return [redact_result(service, result) for result in results]


def load_checks(
    service: Service, check_texts: Sequence[str] | None, *, strict: bool
) -> tuple[list[Check], list[CheckResult]]:
    """Return the valid checks, and a failed result for each invalid one.

    If `check_texts` is None, the package's check file is used.
    """
    prepared = service.run.prepared
    checks: list[Check] = []
    invalid: list[CheckResult] = []
    try:
        if check_texts is None:
            check_texts = (
                read_packaged_checks(prepared.package.path) if prepared is not None else ()
            )
        for text in check_texts:
            check_file, problems = parse_checks(text, thing=CHECK_FILE_NAME, strict=strict)
            checks += check_file.checks
            invalid += [
                build_invalid_result(f"{CHECK_FILE_NAME}:{problem.line}", problem.message)
                for problem in problems
            ]
    except SteadError as error:
        invalid.append(build_invalid_result(CHECK_FILE_NAME, error.cause))
    return checks, invalid


def read_packaged_checks(path: Path) -> list[str]:
    """Return a list with the text of the package's check file, or [] if it has none."""
    data = read_bounded(path / CHECK_FILE_NAME, CHECK_FILE_MAX)
    return [decode_text(data, subject=CHECK_FILE_NAME)] if data is not None else []


def build_invalid_result(location: str, cause: str) -> CheckResult:
    return CheckResult(
        check=location, outcome=CheckOutcome.FAILED, expected="a valid check", found=cause
    )


def check_readiness(service: Service) -> CheckResult | None:
    """Return a failed or skipped result if the service is not ready, and None otherwise."""
    ready = service.machine.state is ServiceState.READY or is_between_runs(service)
    if ready and service.run.prepared is not None and service.run.rendering is not None:
        return None
    outcome = CheckOutcome.FAILED if service.spec.should_run else CheckOutcome.SKIPPED
    return redact_result(
        service,
        CheckResult(
            check=READINESS_CHECK,
            outcome=outcome,
            expected="state ready",
            found=f"state {service.machine.state}: {describe_status(service)}",
        ),
    )


def build_check_context(service: Service) -> Mapping[str, object]:
    prepared, rendering = service.run.prepared, service.run.rendering
    assert prepared is not None
    assert rendering is not None
    return refresh_context(service.host, service.spec, prepared, rendering, service.host.census)


def build_check_environment(service: Service) -> CheckEnvironment:
    prepared = service.run.prepared
    pid = service.run.process.pid
    start_id = service.run.process.start_id
    assert prepared is not None
    metadata = prepared.package.metadata
    tables = loads(metadata.service, thing="service.toml") if metadata.service else {}
    return CheckEnvironment(
        directory=Path(prepared.service_dir),
        env=service.hooks.environment(),
        account=prepared.account,
        view=prepared.view,
        base_url=service_url(
            tables,
            build_check_context(service),
            metadata.exposes,
            loads(prepared.default_config, thing="default.toml"),
        ),
        list_pids=lambda: tuple(iter_instance_pids(pid, start_id)) if pid is not None else (),
    )


async def run_aws_check(check: Check, service: Service, *, strict: bool) -> CheckResult:
    """Run a check against the AWS APIs, retrying less frequently than for local checks."""
    started_at = clock.now()
    cloud_name = check.kind.partition("_")[0]  # The kind starts with a prefix such as `aws_`.
    cloud = service.host.clouds.get_provider(Feature.CHECKS, cloud_name)
    try:
        check = render_check(
            check, build_check_context(service), thing=CHECK_FILE_NAME, strict=strict
        )
    except SteadError as error:
        return CheckResult(
            check=check.title,
            outcome=CheckOutcome.FAILED,
            expected="valid templates",
            found=error.cause,
        )
    while True:
        result = evaluate_check(
            check,
            await cloud.read_check_values(check.kind, check.subject),
            clock.now() - started_at,
        )
        if result.outcome is CheckOutcome.PASSED:
            return result
        if clock.now() - started_at >= check.settings.get("within_s", 0.0):
            return result
        await asyncio.sleep(AWS_CHECK_RETRY_S)


def check_health(service: Service) -> CheckResult:
    """Return the readiness result of a ready service, which fails if it is unhealthy."""
    if service.machine.known_health is ServiceHealth.UNHEALTHY:
        return CheckResult(
            check=READINESS_CHECK,
            outcome=CheckOutcome.FAILED,
            expected="ready and healthy",
            found=f"unhealthy: {describe_status(service)}",
        )
    return CheckResult(check=READINESS_CHECK, outcome=CheckOutcome.PASSED)


class CheckRun:
    """A cancellable run of one service's checks, executed in a thread."""

    def __init__(
        self,
        checks: Sequence[Check],
        context: Mapping[str, object],
        environment: CheckEnvironment,
        *,
        strict: bool,
    ) -> None:
        self._checks = checks
        self._context = context
        self._environment = environment
        self._strict = strict
        self.is_cancelled = False

    def run_all(self) -> list[CheckResult]:
        """Run the checks in order. A check that cannot be rendered counts as failed."""
        results = []
        for check in self._checks:
            if self.is_cancelled:
                break
            try:
                rendered_check = render_check(
                    check, self._context, thing=CHECK_FILE_NAME, strict=self._strict
                )
                results.append(run_check(rendered_check, self._environment))
            except SteadError as error:
                results.append(
                    CheckResult(
                        check=check.title,
                        outcome=CheckOutcome.FAILED,
                        expected="valid templates",
                        found=error.cause,
                    )
                )
        return results


def redact_result(service: Service, result: CheckResult) -> CheckResult:
    """Redact secrets from a result, including its title, which can contain configuration values."""
    redact = service.secrets.make_redactor()
    return replace(
        result,
        check=redact(result.check),
        expected=redact(result.expected),
        found=redact(result.found),
    )
