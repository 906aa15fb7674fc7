"""Factories for tests of the order in which services start and stop."""

from __future__ import annotations

import json

from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.lifecycle.order import (
    DependencyState,
)
from supervisor.model.spec.spec import ServiceSpec


def make_spec(
    name: str, *binds: str, after: tuple[str, ...] = (), requires_ready: tuple[str, ...] = ()
) -> ServiceSpec:
    """Return the spec of a service with the given dependencies."""
    table = {
        "binds": [f"{bind}:{bind}.default" for bind in binds],
        "after": after,
        "requires_ready": requires_ready,
    }
    text = "".join(f"{key} = {json.dumps(value)}\n" for key, value in table.items())
    return ServiceSpec.parse(f'ident = "t/{name}"\n{text}', thing=name)


def make_dependency_state(
    state: ServiceState,
    *,
    should_run: bool = True,
    serving: bool = False,
    job: bool = False,
    last_run_succeeded: bool = False,
) -> DependencyState:
    """Return the state of a service as its dependents see it."""
    return DependencyState(
        state=state,
        should_run=should_run,
        serving=serving,
        is_job=job,
        last_run_succeeded=last_run_succeeded,
    )
