"""Find out whether a running service's files depend on a leader that has changed.

A template can use a leader in many ways, so the files are rendered with both leaders and compared.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING

from steadlib.errors import SteadError
from supervisor.model.groups.census import Census
from supervisor.model.template_rendering.core.timing import (
    has_new_leader,
    restore_bound_leader,
    restore_leader,
)
from supervisor.model.template_rendering.release import PreparedRelease, Rendering

if TYPE_CHECKING:
    from supervisor.service.instance import Service


def changes_own_leader(service: Service, rendering: Rendering) -> bool:
    """Return whether the group has another leader than before, and the files depend on it."""
    prepared, previous = service.run.prepared, service.run.rendering
    term = service.records.current.run.term
    if prepared is None or previous is None:
        return rendering.term != term
    if not has_new_leader(previous.context["svc"], rendering.context["svc"]):
        return rendering.term != term
    if previous.context["svc"]["leader"] and prepared.templates.may_read("svc", "leader"):
        return True  # The former leader may have left the census.
    census = service.host.sync.render_census
    former = restore_leader(census, str(service.spec.service_group), previous.context["svc"])
    return _renders_differently(service, prepared, former)


def find_changed_bound_leaders(
    service: Service, prepared: PreparedRelease, rendering: Rendering
) -> Mapping[str, str]:
    """Map each bound group whose change of leader affects the files to its new leader, or to ""."""
    before, after = service.records.current.run.bound_leaders, rendering.bound_leaders
    census = service.host.sync.render_census
    return {
        bind.group: after[bind.name]
        for bind in service.spec.binds
        if bind.name in before.keys() & after.keys()
        and before[bind.name] != after[bind.name]
        and _renders_differently(
            service, prepared, restore_bound_leader(census, bind.group, before[bind.name])
        )
    }


def _renders_differently(service: Service, prepared: PreparedRelease, other: Census) -> bool:
    configuration = service.configuration
    render = partial(configuration.render_dry_run, prepared, configuration.state.document)
    try:
        current = render(census=service.host.sync.render_census)
        return render(census=other).digests != current.digests
    except SteadError:
        return True
