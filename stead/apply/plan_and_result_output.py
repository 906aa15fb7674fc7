"""Print a fleet's plan and the outcome of `stead apply`, as text or as JSON.

*Drift* is a difference between the file and the ring that no step resolves.
"""

from __future__ import annotations

from collections.abc import Sequence

from stead.apply.line_format import build_json_rows, show_plan_lines
from stead.apply.options import ApplyOptions
from stead.apply.outdated_checkout import Clone
from stead.apply.service_summary import describe_services, list_other_addresses
from stead.files.fleet_file import FleetFile
from stead.plan.fleet_plan import FleetPlan
from stead.plan.host_setup import HostSetup
from stead.plan.lines import RECORD_ACTION, PlanLine
from steadlib.cli.console import hint_rewriters, say, say_wrapped, show_json, warn
from steadlib.cli.invocation import describe_running_time
from steadlib.errors import EXIT_DIFFERS
from steadlib.listing import summarize_names
from supervisor.fleet.core.owners import FLEET_FILE, describe_subject
from supervisor.fleet.messages import FleetStatus


def show_plan(plan: FleetPlan, builds: Sequence[PlanLine], options: ApplyOptions) -> None:
    """Show a plan. Only a dry run also shows `builds`, which a real run has already made."""
    show_heading(describe_subject(plan.state.owner, plan.state.fleet.ring), options.clone)
    if options.dry_run and not options.as_json:
        show_plan_lines(builds)
    if not options.as_json:
        show_plan_lines(plan.list_lines())
    for text in (*plan.notes, *plan.drift):
        warn(text)


def show_heading(subject: str, clone: Clone | None) -> None:
    source = f", from commit {clone.checkout}" if clone is not None else ""
    say(f"plan for {subject}{source}")


def show_services(fleet: FleetFile, plan: FleetPlan, status: FleetStatus) -> list[str]:
    """Show the services that a plan has changed, and return the addresses of the others."""
    # A line's subject is a service, or its group.
    changed = {line.subject.partition(".")[0] for line in plan.list_lines()}
    for text in describe_services(fleet, status.groups, changed):
        say_wrapped(text)
    return list_other_addresses(fleet, changed)


def show_result(
    plan: FleetPlan,
    setup: HostSetup,
    revision: int,
    options: ApplyOptions,
    addresses: Sequence[str] = (),
) -> int:
    """Print the outcome, and return the exit code."""
    place = f"; serving {summarize_names(addresses)}" if addresses else ""
    lines = [*setup.lines, *plan.list_lines()]
    # A `record` line only announces a revision that changes nothing on the hosts.
    has_changes = any(line.action != RECORD_ACTION for line in lines)
    differs = bool(has_changes or plan.drift or setup.failures)
    exit_code = EXIT_DIFFERS if options.dry_run and differs else 0
    if plan.state.owner != FLEET_FILE:
        return exit_code  # A project's command prints its own result.
    if options.as_json:
        rows = build_json_rows(lines)
        drift = list(map(hint_rewriters.messages, [*map(str, setup.failures), *plan.drift]))
        notes = list(map(hint_rewriters.messages, plan.notes))
        result = {"steps": rows, "drift": drift, "notes": notes, "revision": revision}
        source = describe_source(plan.state.fleet.ring, options)
        show_json({**result, "applied": not options.dry_run, **source})
    elif not (differs or lines) and revision == plan.state.fleet.revision:
        say(f"nothing to do: the fleet matches the file{place}")
    elif options.wait_s and not options.dry_run:
        say(f"done in {describe_running_time()}{place}")
    return exit_code


def show_plan_without_ring(
    fleet: FleetFile, lines: Sequence[PlanLine], drift: Sequence[str], options: ApplyOptions
) -> int:
    """Show a dry run that has no supervisor to ask, and return its exit code."""
    show_heading(describe_subject(fleet.owner, fleet.name), options.clone)
    if options.as_json:
        drift = list(map(hint_rewriters.messages, drift))
        result = {"steps": build_json_rows(lines), "drift": drift, "notes": []}
        show_json(
            {**result, "revision": 0, "applied": False, **describe_source(fleet.name, options)}
        )
    else:
        show_plan_lines(lines)
    return EXIT_DIFFERS


def describe_source(name: str, options: ApplyOptions) -> dict[str, object]:
    """Return the keys of the JSON output that name the fleet and the commit."""
    if options.clone is None:
        return {"fleet": name, "commit": None, "dirty": False}
    return {
        "fleet": name,
        "commit": options.clone.checkout.commit,
        "dirty": options.clone.checkout.dirty,
    }
