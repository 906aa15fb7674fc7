"""DESCRIBE ME."""

from __future__ import annotations

import json

from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.lifecycle.order import (
    DependencyState,
)
from supervisor.model.spec.spec import ServiceSpec


def spec(
    name: str, *binds: str, after: tuple[str, ...] = (), requires_ready: tuple[str, ...] = ()
) -> ServiceSpec:
    """A service called after its package."""
    table = {
        "binds": [f"{bind}:{bind}.default" for bind in binds],
        "after": after,
        "requires_ready": requires_ready,
    }
    text = "".join(f"{key} = {json.dumps(value)}\n" for key, value in table.items())
    return ServiceSpec.parse(f'ident = "t/{name}"\n{text}', thing=name)


def stands(
    state: ServiceState,
    *,
    wanted: bool = True,
    serving: bool = False,
    job: bool = False,
    done_well: bool = False,
) -> DependencyState:
    return DependencyState(
        state=state, should_run=wanted, serving=serving, is_job=job, last_run_succeeded=done_well
    )
