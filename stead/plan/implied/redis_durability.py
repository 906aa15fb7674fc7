"""Decide which of a fleet's Redis servers keep every acknowledged write.

All of them do, except those with disposable data. A package that lacks the setting is built again
once the file states `durable = true`, because the new release restarts the server.

`inputs.needs` has what each package declares. A key's value is *stated* in the file, *stored* in
the ring, or *chosen* by the user in either place. `inputs.offer` implies a value unless the user
has chosen one. A `MissingLine` refuses the file until the user adds that line, or takes its
alternative.
"""

from __future__ import annotations

from collections.abc import Iterator

from hart.runtime.redis_durability import DURABLE_KEY, REDIS, accepts_lost_writes
from stead.files.fleet_file import FleetFile
from stead.missing_lines import MissingLine
from stead.plan.implied.inputs import Implied, Inputs
from stead.plan.ring_state import RingState
from supervisor.fleet.core.owners import FLEET_FILE, format_command


def imply_durability(inputs: Inputs) -> Iterator[Implied]:
    for name, service in inputs.fleet.services.items():
        needs = inputs.needs.get(name)
        if service.data.is_disposable and needs is not None and needs.can_be_durable:
            yield inputs.offer(name, {(DURABLE_KEY,): False})


def find_durability_lines(inputs: Inputs) -> Iterator[MissingLine]:
    """Yield a line for each server that would keep a release without the setting."""
    for name, service in inputs.fleet.services.items():
        needs = inputs.needs.get(name)
        keeps_release = needs is not None and needs.release == str(service.spec.ident)
        if not keeps_release or not _lacks_setting(inputs.fleet, inputs.state, name):
            continue
        chosen = {key: inputs.read_chosen(name, (key,)) for key in (DURABLE_KEY, "save")}
        # The published release lacks the setting, but the one in this apply may have it.
        is_rebuilt = inputs.needs[name].can_be_durable
        is_decided = accepts_lost_writes(chosen) or inputs.read_stated(name, (DURABLE_KEY,))
        if not (is_rebuilt or is_decided or service.data.is_disposable):
            yield _build_line(inputs, name)


def _build_line(inputs: Inputs, name: str) -> MissingLine:
    reason = f"{name} loses its latest writes in a crash, and the fix restarts it once"
    if inputs.fleet.owner == FLEET_FILE:
        return MissingLine(
            table=f'config."{inputs.get_group(name)}"',
            line=f"{DURABLE_KEY} = true",
            reason=reason,
            alternative=f"{DURABLE_KEY} = false to keep it as it is",
        )
    # A project's file has no [config] table.
    refresh = format_command(inputs.fleet.owner, "up --refresh")
    keep = f"sudo stead config apply {name} {DURABLE_KEY}=false"
    advice = f"run {refresh} (or, to keep it as it is, run on its host: {keep})"
    return MissingLine(line="", reason=reason, alternative=advice)


def needs_durable_release(fleet: FleetFile, state: RingState, name: str) -> bool:
    """Return whether the file asks for durability that the service's release does not offer."""
    config = fleet.desired.config.get(fleet.services[name].spec.service_group, {})
    return config.get(DURABLE_KEY) is True and _lacks_setting(fleet, state, name)


def _lacks_setting(fleet: FleetFile, state: RingState, name: str) -> bool:
    plan, declaration = fleet.plans.get(name), state.fleet.declaration
    if plan is None or not plan.is_shipped or plan.text != REDIS:
        return False
    needs = declaration.needs.get(name)
    return name in declaration.services and not (needs is not None and needs.can_be_durable)
