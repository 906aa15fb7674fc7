"""Refuse to close a service's ports to every client, unless the file says `publish = []`.

An isolated service can be reached through its domains, by the services that bind it, and from the
sources in `publish`. A service with none of these may be a site whose file predates isolation.

A `MissingLine` refuses the file until the user adds that line, or takes its alternative.
`inputs.needs` has what each package declares, and `has_exports` says that it has a port.
"""

from __future__ import annotations

from collections.abc import Iterator

from stead.missing_lines import MissingLine
from stead.plan.data_and_backups import name_package
from stead.plan.implied.inputs import Inputs
from supervisor.fleet.core.data_start_rules import DATA_SERVERS, HOST_BOUND_PACKAGES
from supervisor.model.reverse_proxy import WEB_SERVER


def find_publish_lines(inputs: Inputs) -> Iterator[MissingLine]:
    fleet = inputs.fleet
    bound = {bind.group for service in fleet.services.values() for bind in service.spec.binds}
    for name, service in fleet.services.items():
        spec, needs = service.spec, inputs.needs.get(name)
        if not spec.isolate or needs is None or not needs.has_exports or name == WEB_SERVER:
            continue
        has_routes = service.site.domains or inputs.read_chosen(name, ("web", "domains"))
        is_decided = has_routes or service.states_publish or inputs.get_group(name) in bound
        if is_decided or _is_shipped_store(inputs, name) or _was_internal(inputs, name):
            continue
        yield MissingLine(
            table=fleet.name_table(f"service.{name}"),
            line='publish = ["any"]',
            condition="everyone may connect to it",
            reason=f"nothing could connect to {name}, because its ports would be closed",
            alternative="give it domains, bind its clients to it, or add publish = [] to keep "
            "its ports closed",
        )


def _is_shipped_store(inputs: Inputs, name: str) -> bool:
    """Return whether a service is one of Stead's data stores, which are not meant for visitors."""
    plan = inputs.fleet.plans.get(name)
    is_store = name_package(inputs.fleet, name) in (*DATA_SERVERS, *HOST_BOUND_PACKAGES)
    return plan is not None and plan.is_shipped and is_store


def _was_internal(inputs: Inputs, name: str) -> bool:
    """Return whether the service is known to have had ports, and none for outside clients."""
    declaration = inputs.state.fleet.declaration
    declared, needs = declaration.services.get(name), declaration.needs.get(name)
    if declared is None or needs is None or not needs.has_exports:
        return False
    spec, site = declared.parse(), declaration.sites.get(name)
    return spec.isolate and not spec.publish and not (site is not None and site.domains)
