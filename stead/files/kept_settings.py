"""Keep the settings of a project's services for which `stead.toml` has no key.

An operator has given them to the hosts with `stead svc load --force` before the conversion, whose
revision declares them as they run. Each later revision takes them from the one before.
"""

from __future__ import annotations

import dataclasses
from typing import Final

from supervisor.model.spec.spec import ServiceSpec

KEPT_SETTINGS: Final = (
    *("binding_mode", "load_balancers", "after", "requires_ready", "run_timeout_s"),
    *("shutdown_timeout_s", "drain_s", "health_check_interval_s", "restart_after"),
    *("hook_timeouts", "new_privileges", "wait_for_memory"),
)
KEPT_POLICY: Final = (
    *("canary", "failure_budget", "auto_rollback", "windows", "absent", "approve", "alarms"),
    "error_counter",
)


def keep_settings(translated: ServiceSpec, declared: ServiceSpec) -> ServiceSpec:
    policy = {name: getattr(declared.policy, name) for name in KEPT_POLICY}
    settings = {name: getattr(declared, name) for name in KEPT_SETTINGS}
    return dataclasses.replace(
        translated, policy=dataclasses.replace(translated.policy, **policy), **settings
    )


def keep_server_settings(
    translated: ServiceSpec, declared: ServiceSpec, application_group: str, *, is_isolated: bool
) -> ServiceSpec:
    """Keep a server's limits too, and the other clients for which its port is open."""
    others = (item for item in declared.publish if item.source != application_group)
    publish = (*translated.publish, *others) if is_isolated else ()
    spec = keep_settings(translated, declared)
    return dataclasses.replace(spec, limits=declared.limits, publish=publish)


def find_outside_binds(declared: ServiceSpec) -> dict[str, str]:
    """Return the group of each bind that does not lead to a server of the project, by its name."""
    return {
        bind.name: str(bind.group)
        for bind in declared.binds
        if not str(bind.group).startswith(f"{declared.name}-")
    }
