"""Load bundles, which are packages that list the services of a host (see hart/bundle.py).

The services of a bundle are loaded, started, stopped and unloaded together.

- All services are validated and their packages installed before the first spec is written. If
  writing a spec fails, the other specs are restored.
- A service's spec (its settings file) records the bundle from which it was loaded. In all other
  respects it describes an ordinary service.
- Reloading a bundle with `force` unloads the services that it no longer lists.
"""

from __future__ import annotations

from collections.abc import Mapping

from hart import bundle
from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from hart.toml import dumps
from steadlib.errors import ConflictError, StorageError, UsageError
from supervisor.api.commands.services import admission
from supervisor.api.commands.services.host_file import get_release_to_keep
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.model.lifecycle.order import check_no_cycle, start_order, stop_order
from supervisor.model.lifecycle.release_choice import keeps_release, needs_ring
from supervisor.model.messages.service import AbsentService, BundleRow, LoadOptions, LoadService
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.spec.spec import ServiceSpec

# The spec and package of each validated service, by name. The package is None if its installation
# is deferred until the first start.
AdmittedServices = dict[str, tuple[ServiceSpec, InstalledPackage | None]]
# These options apply to all services that do not set the corresponding key of the spec themselves.
SPEC_KEY_BY_OPTION = {
    "channel": "channel",
    "url": "bldr_url",
    "group": "group",
    "topology": "topology",
    "strategy": "update_strategy",
    "condition": "update_condition",
    "policy": "update",
}


async def admit(
    host: Host, request: LoadService, say: ProgressCallback
) -> tuple[Ident, AdmittedServices] | None:
    """Validate a bundle and return its `origin/name` with its specs and packages in start order.

    Return None if the package is a service rather than a bundle.
    """
    ident = Ident.parse(request.ident)
    options = request.options
    if options.name is not None:
        return None  # Only a service instance can be named.
    if host.specs.get(ident.name) is not None and not list_bundle_services(host, ident.name):
        return None  # A service of this name is already loaded, which `svc load` reports.
    package = await ensure_installed(host, ident, options, say)
    if package is None or package.metadata.bundle is None or package.metadata.is_service:
        return None
    _refuse_unsupported_options(package, options)
    family = package.ident.family
    loaded_specs = host.specs.read_changes().specs
    loaded_names = list_bundle_services(host, ident.name)
    if loaded_names and not request.force:
        raise ConflictError(
            f"bundle {family}",
            f"is already loaded and includes {loaded_names[0]}",
            next="use --force to update it, or run `stead svc unload` first",
        )
    specs = build_specs(package, options)
    _refuse_taken_names(specs, loaded_specs)
    for name in specs:
        check_no_cycle({**loaded_specs, **specs}, name)
    host.specs.check_capacity(specs)
    admitted: AdmittedServices = {}
    for name in start_order(specs):
        spec = specs[name]
        if keeps_release(spec, request.has_options):
            release = get_release_to_keep(host, spec)
        else:
            release = spec.ident
        admitted[name] = spec, await admission.admit_member(host, spec, release, say)
    return family, admitted


def _refuse_unsupported_options(package: InstalledPackage, options: LoadOptions) -> None:
    if unsupported := sorted(options.settings().keys() - SPEC_KEY_BY_OPTION.keys()):
        raise UsageError(
            f"bundle {package.ident}",
            f"does not accept {', '.join(key.replace('_', ' ') for key in unsupported)}: "
            "the bundle defines these settings for each service",
            next=f"read {package.path}/bundle.toml",
        )


def _refuse_taken_names(
    specs: Mapping[str, ServiceSpec], loaded_specs: Mapping[str, ServiceSpec]
) -> None:
    """Raise ConflictError if a service outside the bundle has the name of one of its services."""
    for name, spec in specs.items():
        existing_spec = loaded_specs.get(name)
        if existing_spec is not None and existing_spec.bundle != spec.bundle:
            source = (
                f"as part of bundle {existing_spec.bundle}"
                if existing_spec.bundle
                else "as a standalone service"
            )
            raise ConflictError(
                f"service {name}", f"is already loaded {source}", next=f"stead svc unload {name}"
            )


async def ensure_installed(
    host: Host, ident: Ident, options: LoadOptions, say: ProgressCallback
) -> InstalledPackage | None:
    """Return the package, installing it if necessary.

    Return None if the package is missing and a group already runs it as a service. In that case the
    channel's newest release is not needed and may be impossible to install.
    """
    package = host.installed_packages.find(ident)
    if package is None:
        spec = options.apply_to(ServiceSpec(ident=ident))
        if needs_ring(spec):
            await admission.await_ring(host, say)
        state = await admission.find_group_state(host, spec)
        if state is not None and state.release is not None:
            return None
        channel = spec.channel
        say(f"{ident} is not installed: searching channel {channel}")
        package = await host.depots.install(options.url, ident, channel=channel, say=say)
    return package


def build_specs(package: InstalledPackage, options: LoadOptions) -> dict[str, ServiceSpec]:
    """Return the specs of a bundle's services, using the options as defaults.

    Raise FormatError with the name of the field if a value is invalid.
    """
    subject = f"bundle.toml of {package.ident}"
    defaults = {SPEC_KEY_BY_OPTION[key]: value for key, value in options.settings().items()}
    family = str(package.ident.family)
    return {
        name: ServiceSpec.parse(
            dumps({**defaults, **table, "name": name, "bundle": family}),
            thing=f"service {name} in {subject}",
        )
        for name, table in bundle.parse(package.metadata.bundle or "", thing=subject).items()
    }


def write(host: Host, family: Ident, admitted: AdmittedServices) -> None:
    """Write either all specs or none, then remove services that the bundle no longer lists."""
    host.specs.check_capacity(admitted)
    loaded_specs = host.specs.read_changes().specs
    written = []
    try:
        for name, (spec, _) in admitted.items():
            host.specs.write(spec)
            written.append(name)
    except StorageError:
        for name in written:
            if (previous_spec := loaded_specs.get(name)) is not None:
                host.specs.write(previous_spec)
            else:
                host.specs.remove(name)
        raise
    for name in list_bundle_services(host, family.name):
        if name not in admitted:
            host.specs.remove(name)


def list_bundle_services(host: Host, name: str) -> list[str]:
    """Return the names of the services loaded from a bundle, in stop order."""
    specs = {
        spec.name: spec
        for spec in host.specs.read_changes().specs.values()
        if spec.bundle and Ident.parse(spec.bundle).name == name
    }
    # `stop_order` returns batches of services that can be stopped at the same time.
    return [service_name for batch in stop_order(specs) for service_name in batch]


def build_row(name: str, results: Mapping[str, ServiceRow | AbsentService]) -> BundleRow:
    """Combine the results for the services of a bundle."""
    rows: dict[str, ServiceRow] = {}
    for service_name, result in results.items():
        if isinstance(result, ServiceRow):
            rows[service_name] = result
        else:
            rows[service_name] = ServiceRow(service=service_name, state=result.state)
    states = {result.state for result in rows.values()}
    summary = ", ".join(f"{member} is {result.state}" for member, result in rows.items())
    return BundleRow(
        service=name,
        state=states.pop() if len(states) == 1 else "mixed",
        because=summary,
        services=rows,
    )
