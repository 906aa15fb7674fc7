"""Run every check that is possible without building the plan, for `stead plan check`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path

from msgspec import Struct

from builder.detect.monorepo.plan_location import find_plan
from builder.plan import checks
from builder.plan.checks import PlanFinding, Severity
from builder.plan.folder import PlanPlace, read_folder, read_text, source_file
from builder.plan.model import Plan
from builder.plan.plan_toml import read_build_toml, read_plan
from builder.plan.source import Scheme
from hart.root import Root
from hart.target import host_target
from steadlib.errors import PlanError, SteadError, with_next
from steadlib.schedules.time_zone import find_time_zone

# A placeholder, because the top-level code of a plan.sh may use the release.
EVALUATION_RELEASE = "20000101000000"


class CheckOutcome(Struct, frozen=True):
    """The errors and warnings found in one plan."""

    file: Path
    findings: list[PlanFinding]

    @property
    def errors(self) -> list[PlanFinding]:
        return [finding for finding in self.findings if finding.severity is Severity.ERROR]

    def as_json(self) -> dict[str, object]:
        return {"plan": str(self.file), "ok": not self.errors, "findings": self.findings}


def check_plan(plan_dir: Path, *, root: Root, environ: Mapping[str, str]) -> CheckOutcome:
    """Check the plan in a directory and return the findings.

    NotFoundError or PlanError is raised only if there is no plan to check.
    """
    location = find_plan(plan_dir, host_target())
    findings: list[PlanFinding] = []
    plan: Plan | None = None
    try:
        plan = read_toml_or_shell_plan(location, root=root, environ=environ)
    except PlanError as error:
        findings += convert_error_to_findings(error, location)
    schema = plan.schema_file if plan is not None else "config.schema.json"
    try:
        folder = read_folder(location.directory, schema_file=schema)
    except SteadError as error:
        findings.append(checks.make_error(error.thing, error.cause))
        return CheckOutcome(location.file, findings)
    # If the plan is invalid, a placeholder lets the checks of the other files run anyway.
    effective_plan = plan if plan is not None else Plan(origin=None, name="unknown", version="0")
    folder_findings = checks.check_plan_directory(
        effective_plan, folder, strict=not location.is_shell
    )
    for path in sorted((location.directory / "tests").glob("*.checks.toml")):
        folder_findings += checks.check_tests(
            read_text(path), strict=not location.is_shell, file=f"tests/{path.name}"
        )
    if plan is None:  # Drop the results of checks that require a valid plan.
        folder_findings = [
            finding
            for finding in folder_findings
            if finding.file != location.file.name and finding.severity is Severity.ERROR
        ]
    elif not location.is_shell:
        folder_findings += [
            *checks.check_sources(plan),
            *check_source_files(plan, location),
            *check_time_zones(plan, location),
        ]
    return CheckOutcome(location.file, findings + folder_findings)


def check_source_files(plan: Plan, location: PlanPlace) -> Iterator[PlanFinding]:
    """Yield a warning for each missing local source file.

    These are not errors because the file may be generated just before the build.
    """
    for pin in (pin for source in plan.sources for pin in source.pins if pin.scheme is Scheme.FILE):
        try:
            source_file(location.directory, pin.locator)
        except SteadError as error:
            yield checks.make_warning(location.file.name, f"source {with_next(error)}")


def check_time_zones(plan: Plan, location: PlanPlace) -> Iterator[PlanFinding]:
    """Yield a warning for each job schedule that uses an unknown time zone.

    These are not errors because the hosts that run the jobs may know more time zones.
    """
    if plan.service is None:
        return
    for name, process in plan.service.processes.items():
        if zone := process.schedule.get("time_zone"):
            try:
                find_time_zone(zone)
            except SteadError as error:
                yield checks.make_warning(location.file.name, f"process.{name}: {with_next(error)}")


def read_toml_or_shell_plan(location: PlanPlace, *, root: Root, environ: Mapping[str, str]) -> Plan:
    if not location.is_shell:
        return read_plan(read_text(location.file), thing=str(location.file))
    # Import these only for a plan.sh, which must be executed. Loading the sandbox and the build
    # steps would triple the time that a check takes.
    from builder.plan.plan_sh import plan_of
    from builder.steps import plan_sh_steps

    origin = environ.get("STEAD_ORIGIN") or environ.get("HAB_ORIGIN")
    folder = read_folder(location.directory, schema_file="config.schema.json")
    settings = read_build_toml(
        folder.build_toml or "", thing=str(location.directory / "build.toml")
    )
    variables = plan_sh_steps.evaluate(
        location,
        origin=origin,
        release=EVALUATION_RELEASE,
        target=host_target(),
        root=root,
        environ=environ,
        network=settings.network,
    )
    return plan_of(
        variables,
        has_run_hook="run" in folder.hooks,
        thing=str(location.file),
        beside=folder.service_toml,  # The service settings that are stored next to the plan.sh.
    )


def convert_error_to_findings(error: PlanError, location: PlanPlace) -> list[PlanFinding]:
    """Convert a PlanError to a list of findings."""
    problems = error.data.get("problems")
    file = "build.toml" if "build.toml" in error.thing else location.file.name
    if not isinstance(problems, list):
        line = error.data.get("line")
        message = "; ".join(filter(None, (error.cause, error.next)))
        return [checks.make_error(file, message, line if isinstance(line, int) else None)]
    return [
        checks.make_error(file, str(problem["message"]), problem["line"]) for problem in problems
    ]
