"""Refuse a fleet file with all of its mistakes at once.

The same rules run twice. `review_file` runs before any host is set up and any plan is built, with
what the plans' files and the last revision say about the packages. `find_mistakes` runs again
before the publication, with the *verdicts* of a host that has read the packages themselves.

The *declaration* is the file as the ring would store it, and a *draft* is one group's spec and
configuration. A package's *needs* are its logins, port and own secrets, from which the file is
*completed* with implied settings. A *prediction* guesses a package from its unbuilt plan.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from msgspec.structs import replace

from hart.toml import loads
from stead.files.combined_errors import refuse_all
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import FleetFile
from stead.plan import placement, ring_checks
from stead.plan.configuration import build_drafts
from stead.plan.declaration import declare_as_written
from stead.plan.host_setup import HostSetup
from stead.plan.implied.complete import complete_file
from stead.plan.loopback_listeners import find_unreachable_listeners
from stead.plan.other_owners import find_taken_claims
from stead.plan.ring_state import RingState
from stead.plan.start_order import find_distant_dependencies
from stead.plan.unknown_names import find_unmatched_names
from steadlib.errors import InputError, SteadError, UsageError
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.declaration_validation import validate
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.planning_messages import GroupDraft, GroupVerdict

if TYPE_CHECKING:
    from stead.apply.packages.predicted_metadata import Prediction


def find_mistakes(
    fleet: FleetFile,
    declaration: Declaration,
    state: RingState,
    verdicts: Mapping[str, GroupVerdict],
    *,
    is_rollback: bool,
) -> Iterator[SteadError]:
    """Yield the errors of a completed file. `verdicts` lacks the groups of unknown packages."""
    yield from find_taken_claims(declaration, state, verdicts)
    yield from ring_checks.find_host_conflicts(fleet, declaration, state, verdicts)
    if not is_rollback:  # Its file comes from Git, and cannot be corrected.
        yield from find_unmatched_names(fleet, state, verdicts)
        yield from find_distant_dependencies(fleet, declaration, state)
        yield from find_unreachable_listeners(fleet, declaration, state, verdicts)


def review_file(
    fleet: FleetFile, state: RingState, setup: HostSetup, *, is_rollback: bool = False
) -> None:
    """Raise one error for everything that can be known without a host and without a build."""
    ring_checks.check_scope(fleet, state)
    declaration = declare_as_written(fleet, state, setup)
    errors = list(_find_structural_errors(fleet, declaration, state))
    if not is_rollback:  # A rollback runs earlier releases, not the plans of the working tree.
        errors += _find_predicted_mistakes(fleet, declaration, state, setup)
    if errors and isinstance(fleet, FleetWithBackups) and fleet.missing_key is not None:
        errors.append(fleet.missing_key)
    refuse_all(errors)


def review_structure(fleet: FleetFile, state: RingState, setup: HostSetup) -> None:
    """Like `review_file`, but for a ring whose stored configuration is unknown."""
    ring_checks.check_scope(fleet, state)
    refuse_all(_find_structural_errors(fleet, declare_as_written(fleet, state, setup), state))


def _find_structural_errors(
    fleet: FleetFile, declaration: Declaration, state: RingState
) -> Iterator[SteadError]:
    """Yield the errors that depend neither on the packages nor on the stored configuration."""
    yield from ring_checks.find_reference_errors(fleet, state)
    try:
        validate(declaration)
    except InputError as error:
        yield error


def _find_predicted_mistakes(
    fleet: FleetFile, declaration: Declaration, state: RingState, setup: HostSetup
) -> list[SteadError]:
    from supervisor.fleet.package_needs import read_needs  # Most commands need neither.

    predictions = _predict_releases(fleet, state)
    needs = _list_unchanged_needs(fleet, state)
    needs |= {name: read_needs(item.settings) for name, item in predictions.items()}
    layout = placement.build_layout(fleet, state, setup)
    completion = complete_file(
        FleetWithBackups.start_from(fleet), layout, state, needs, hostnames=setup.hostnames
    )
    # An unknown package may imply a setting of another service, such as its address or its port.
    knows_packages = needs.keys() == fleet.services.keys() and all(
        item.is_complete for item in predictions.values()
    )
    errors = [completion.failure] if completion.failure and knows_packages else []
    verdicts = {}
    drafts = build_drafts(completion.fleet, state)
    for name, prediction in predictions.items():
        if prediction.is_complete and completion.failure is None:
            group = str(fleet.services[name].spec.service_group)
            verdict = _predict_verdict(group, drafts[group], prediction)
            verdicts[group] = replace(verdict, listening_members=state.get_group(group).serving)
    return [
        *ring_checks.find_invalid_groups(fleet, drafts, verdicts),
        *errors,
        *find_mistakes(completion.fleet, declaration, state, verdicts, is_rollback=False),
        *completion.refusals,
    ]


def _predict_releases(fleet: FleetFile, state: RingState) -> dict[str, Prediction]:
    """Return the predictions by service. A shipped plan that is declared keeps its release."""
    if not fleet.plans:
        return {}
    from stead.apply.packages.predicted_metadata import (
        predict_release,  # This loads much of the builder.
    )

    return {
        name: prediction
        for name, plan in fleet.plans.items()
        if not (plan.is_shipped and name in state.fleet.declaration.services)
        if (prediction := predict_release(plan, fleet.origin)) is not None
    }


def _list_unchanged_needs(fleet: FleetFile, state: RingState) -> dict[str, PackageNeeds]:
    """Return the recorded needs of the services that keep their shipped plan or their ident."""
    declaration, needs = state.fleet.declaration, {}
    for name in declaration.needs.keys() & declaration.services.keys() & fleet.services.keys():
        ident, plan = declaration.services[name].parse().ident, fleet.plans.get(name)
        is_same_plan = plan is not None and plan.is_shipped and plan.directory.name == ident.name
        if is_same_plan or fleet.services[name].spec.ident == ident:
            needs[name] = declaration.needs[name]
    return needs


def _predict_verdict(group: str, draft: GroupDraft, prediction: Prediction) -> GroupVerdict:
    """Check a draft as a host would, except for missing keys, which a host may have by itself."""
    from supervisor.fleet.release_settings import reject_draft  # Few commands need it.

    release = prediction.settings
    try:
        config = release.convert(loads(draft.config, thing=group))
        problems = [item for item in release.list_problems(config) if not item.is_missing]
        return release.judge(group, draft, config, problems)
    except (InputError, UsageError) as error:
        return reject_draft(draft, error)
