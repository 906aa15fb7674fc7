"""Validate a service and install its package before its spec is written.

The ring stores the release that each service group should run.
- With `force`, the given options update the existing spec and all other settings are preserved.
  (Habitat resets them.)
- A service is named after its package unless the request gives another name.
- A missing package is installed from the channel.
- The package must be a service, its binds and configuration must be valid, and the start order must
  not contain a cycle.
- A service that joins a group is checked against the group's desired state (see
  rollout/core/joining.py). If that state is not yet known or available, the service is loaded
  anyway and the supervisor keeps trying to start it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final, Protocol

from hart.ident import Ident
from hart.installed.pins import ident_of, read_table
from hart.installed.tree import InstalledPackage
from steadlib.errors import (
    ConfigError,
    ConflictError,
    NotFoundError,
    SteadError,
    UnavailableError,
    UsageError,
)
from steadlib.limits import FIRST_JOIN_WAIT_S, INITIAL_SYNC_WAIT_S
from steadlib.recovery import Recovery, classify_error
from supervisor.api.host import Host
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.cluster.rollout.core.joining import can_follow_group
from supervisor.cluster.rollout.core.target import ANY_STATE, RolloutTarget
from supervisor.model.groups.config import ConfigDocument, GroupConfigs
from supervisor.model.lifecycle import release_choice
from supervisor.model.lifecycle.order import check_no_cycle
from supervisor.model.lifecycle.processes import ProcessSettings
from supervisor.model.messages.service import LoadService
from supervisor.model.spec import update_policy
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.model.spec.spec import (
    DEFAULT_CHANNEL,
    DesiredState,
    ServiceSpec,
    Strategy,
    check_binds,
    select_binds,
    validate_service_name,
)
from supervisor.model.spec.windows import describe_missing_dst
from supervisor.model.storage.spec_store import SpecDir
from supervisor.model.template_rendering.release import (
    RenderHost,
    check_for_misread_values,
    configure_newest,
    merge_and_validate_config,
    prepare_release,
)
from supervisor.service.data.database_releases import find_release_for_data
from supervisor.service.data.foreign_data import build_shared_data_error, find_foreign_data
from supervisor.service.data.image import prepare_update
from supervisor.service.depot.depot_access import Depots
from supervisor.service.depot.release_check import check_release
from supervisor.service.role_credentials import assume_service_role

# This is longer than the initial search for the ring.
RING_WAIT_S: Final = FIRST_JOIN_WAIT_S + 3 * INITIAL_SYNC_WAIT_S


class AdmissionContext(RenderHost, Protocol):
    """The host on which a service is to be loaded."""

    @property
    def depots(self) -> Depots: ...
    @property
    def specs(self) -> SpecDir: ...
    @property
    def group_configs(self) -> GroupConfigs: ...


def read_request(
    host: AdmissionContext,
    request: LoadService,
    *,
    get_kept_release: Callable[[ServiceSpec], Ident] = lambda spec: spec.ident,
) -> tuple[ServiceSpec, Ident]:
    """Return the spec to write and the release to start.

    The service's group may still require a different release. `get_kept_release` returns the
    release to keep if the request only changes options.
    """
    ident = Ident.parse(request.ident)
    options = request.options
    name = validate_service_name(options.name) if options.name is not None else ident.name
    instance = name if name != ident.name else None
    existing_spec = host.specs.get(name)
    if existing_spec is not None and not request.force:
        raise build_already_loaded_error(
            host, existing_spec, get_kept_release(existing_spec), ident
        )
    base = (
        replace(existing_spec, ident=ident, instance=instance)
        if existing_spec
        else ServiceSpec(ident=ident, instance=instance)
    )
    spec = replace(options.apply_to(base), desired=DesiredState.UP)
    check_no_cycle({**host.specs.read_changes().specs, name: spec}, name)
    if release_choice.keeps_release(spec, request.has_options):
        return spec, get_kept_release(spec)
    return spec, ident


def build_already_loaded_error(
    host: AdmissionContext,
    existing_spec: ServiceSpec,
    current_release: Ident,
    requested_ident: Ident,
) -> ConflictError:
    """Build the error for a service that is already loaded.

    The error names the current release. If a newer release is installed, it explains how to start
    that release.
    """
    newest = find_release_for_data(host.installed_packages, requested_ident, existing_spec.name)
    hint = (
        "use --force to update it, run `stead svc unload` first, or use --name to load another "
        "instance"
    )
    has_newer = (
        newest is not None
        and current_release.release is not None
        and newest.ident != current_release
        and not release_choice.keeps_release(existing_spec, has_options=False)
    )
    if newest is None or not has_newer:
        return ConflictError(
            f"service {existing_spec.name}", f"is already loaded as {current_release}", next=hint
        )
    name_option = f" --name {existing_spec.name}" if existing_spec.instance else ""
    return ConflictError(
        f"service {existing_spec.name}",
        f"is already loaded as {current_release}; {newest.ident} is also installed",
        next=(
            f"to start the newer release: stead svc load {requested_ident}{name_option} --force "
            "--wait 60"
        ),
    )


def parse_declared_spec(host: AdmissionContext, text: str) -> ServiceSpec:
    """Parse a complete spec from a declarative document.

    Fields that other programs added to the existing spec are preserved. The whole document has
    already been checked for dependency cycles.
    """
    spec = ServiceSpec.parse(text, thing="request")
    existing_spec = host.specs.get(spec.name)
    return replace(spec, other=existing_spec.other if existing_spec is not None else {})


async def await_ring(host: Host, say: ProgressCallback) -> None:
    """Wait until this host knows the state of the ring.

    Raise UnavailableError after RING_WAIT_S seconds.
    """
    await host.sync.wait_for_initial_sync(INITIAL_SYNC_WAIT_S)
    if host.sync.waiting_reason:
        say(f"waiting for the ring state: {host.sync.waiting_reason}")
        if not await host.changed.wait_until(lambda: not host.sync.waiting_reason, RING_WAIT_S):
            raise UnavailableError(
                "ring state",
                f"is not known yet: {host.sync.waiting_reason}",
                next="stead ring status",
            )


async def find_group_state(host: Host, spec: ServiceSpec) -> RolloutTarget | None:
    """Return the group's desired state for a new service, or None if it is not known yet.

    The result `ANY_STATE` means that the group does not determine the release.
    """
    local_service = host.services.get(spec.name)
    if local_service is not None and local_service.records.current.choice is not None:
        return ANY_STATE  # This host has already chosen a release for the service.
    if not can_follow_group(spec):
        return host.rollout_driver.find_first_state(spec)
    await host.sync.wait_for_initial_sync(INITIAL_SYNC_WAIT_S)
    if host.sync.hold_reason or (release_choice.needs_ring(spec) and host.sync.waiting_reason):
        return None
    return host.rollout_driver.find_first_state(spec)


async def admit_member(
    host: Host,
    spec: ServiceSpec,
    fallback: Ident,
    say: ProgressCallback,
    *,
    document: ConfigDocument | None = None,
) -> InstalledPackage | None:
    """Install and validate the group's release, or `fallback` if the group has none.

    Return None if installation and validation are deferred until the first start. A new
    configuration (`document`) affects the whole group, so its validation is never deferred.
    """
    await check_changed_role(host, spec)
    if document is not None:
        await await_ring(host, say)
    state = await find_group_state(host, spec)
    if state is None:
        say(f"{spec.name} is waiting for the ring state: {host.sync.waiting_reason}")
    else:
        is_deferred = False
        if state.release is not None and document is None:
            is_deferred = not await try_install(host, spec, state.release, say)
        elif state.release is not None:
            await check_release(host, spec, state.release)
        if not is_deferred:
            return await admit(
                host,
                spec,
                state.release or fallback,
                say,
                document=document,
                config_version=state.config,
            )
    check_policy(spec, say)
    return None


async def check_changed_role(host: Host, spec: ServiceSpec) -> None:
    """Raise SteadError if a running service would be stopped for a role that it cannot get."""
    service = host.services.get(spec.name)
    if service is None or not service.is_running_or_starting:
        return
    if spec.aws_role and spec.aws_role != service.spec.aws_role:
        await assume_service_role(host, spec)


async def check_new_balancers(host: Host, spec: ServiceSpec, current: ServiceSpec) -> None:
    """Raise SteadError if a service would leave its load balancers for one that does not exist."""

    def locate(balancer: LoadBalancer) -> tuple[str | None, ...]:
        return balancer.kind, balancer.name, balancer.option("region"), balancer.option("role")

    used = set(map(locate, current.load_balancers))
    for balancer in spec.load_balancers:
        if balancer.lists_all_targets and locate(balancer) not in used:
            try:
                await host.clouds.get_balancer_provider(balancer).balancers.read_all(balancer)
            except NotFoundError as error:  # A rollout would wait for what is not found.
                raise ConfigError(error.thing, error.cause, next=error.next) from None


async def try_install(host: Host, spec: ServiceSpec, release: Ident, say: ProgressCallback) -> bool:
    """Install the group's release, or return False if the depot cannot provide it now."""
    if host.installed_packages.find(release) is not None:
        return True
    say(f"installing {release}, the desired release of {spec.service_group}")
    try:
        await check_release(host, spec, release)
        await host.depots.install(spec.url, release, channel=spec.channel, say=say)
    except SteadError as error:
        if classify_error(error) is Recovery.PERMANENT and not isinstance(error, NotFoundError):
            raise
        say(
            progress.warning(
                f"cannot install {release} now; the supervisor will keep trying: {error}"
            )
        )
        return False
    return True


def describe_load(spec: ServiceSpec, package: InstalledPackage | None) -> str:
    if package is None:
        return (
            f"{spec.ident} is loaded as {spec.service_group}; the release will be selected and "
            "validated when the service starts"
        )
    return f"{package.ident} is loaded as {spec.service_group}"


def check_policy(spec: ServiceSpec, say: ProgressCallback) -> None:
    """Validate the update policy and strategy, which do not depend on the release."""
    update_policy.validate_policy(spec.policy, f"update policy of {spec.name}")
    dst_warnings = {describe_missing_dst(window.zone) for window in spec.policy.windows}
    for warning in sorted(dst_warnings - {""}):
        say(progress.warning(warning))
    if spec.is_job and spec.strategy is Strategy.ROLLING:
        raise UsageError(
            f"job {spec.name}",
            "cannot use the rolling strategy: a job has no running instance between runs",
            next="use --strategy at-once, which applies updates at the next run",
        )


async def admit(
    host: AdmissionContext,
    spec: ServiceSpec,
    requested_ident: Ident,
    say: ProgressCallback,
    *,
    document: ConfigDocument | None = None,
    config_version: int | None = None,
) -> InstalledPackage:
    """Install a release if necessary and validate the spec and configuration against it.

    If `document` is None, the group's configuration is validated, including the rolled-out version
    `config_version`.
    """
    check_policy(spec, say)
    package = find_release_for_data(host.installed_packages, requested_ident, spec.name)
    if package is None:
        say(f"{requested_ident} is not installed: searching channel {spec.channel}")
        package = await host.depots.install(
            spec.url, requested_ident, channel=spec.channel, say=say
        )
    elif follows_other_channel(spec, host.specs.get(spec.name)):
        warning = await host.depots.check_channel(spec.url, spec.ident.origin, spec.channel)
        if warning:
            say(progress.warning(warning))
    await host.depots.prepare_account(package)
    prepared = prepare_release(host, spec, package)
    check_binds(spec, package.metadata.binds)
    check_unused_binds(spec, host.specs.get(spec.name), prepared.declared_binds, say)
    check_balancers(spec, package.metadata.exports)
    check_instances(spec, host.specs.get(spec.name), prepared.processes)
    for name in sorted(spec.placement.keys() - prepared.processes.keys()):
        say(f"--run-on {name} has no effect, because {package.ident} has no such process")
    await refuse_shared_data(host, spec, package)
    if document is not None:
        merge_and_validate_config(host, spec, prepared, document)
    elif config_version and config_version not in host.group_configs.versions(spec.service_group):
        say(f"configuration {config_version} has not arrived yet, and is validated at the start")
    elif rejection := configure_newest(
        host, spec, prepared, host.group_configs, pinned_version=config_version
    ).rejection_reason:
        say(rejection)
    if host.specs.get(spec.name) is None:
        newest_document = document or host.group_configs.current(spec.service_group)
        check_for_misread_values(host, spec, prepared, newest_document)
    release = None
    with suppress(SteadError):  # A service with a damaged record can still be loaded.
        release = ident_of(read_table(host.root.sup / f"running/{spec.name}.toml").get("release"))
    await prepare_update(host.installed_packages, spec.name, release, package)
    return package


def follows_other_channel(spec: ServiceSpec, existing_spec: ServiceSpec | None) -> bool:
    """Return whether the spec selects a channel other than the previous or default one.

    Such a channel may not exist. For a package that is already installed, this is the only case in
    which the depot is queried.
    """
    previous_channel = existing_spec.channel if existing_spec is not None else DEFAULT_CHANNEL
    return spec.channel != previous_channel


async def refuse_shared_data(
    host: AdmissionContext, spec: ServiceSpec, package: InstalledPackage
) -> None:
    """Raise ConflictError if a second instance would write to the first instance's data.

    An instance that is already loaded with this package is accepted. If a later release introduces
    the conflict, that release is rejected when it starts.
    """
    existing_spec = host.specs.get(spec.name)
    is_loaded = existing_spec is not None and existing_spec.ident.family == spec.ident.family
    if spec.instance and not spec.share_data and not is_loaded:
        conflict = await find_foreign_data(host.installed_packages, spec, package)
        if conflict is not None:
            raise build_shared_data_error(spec, conflict)


def check_unused_binds(
    spec: ServiceSpec,
    existing_spec: ServiceSpec | None,
    declared: Collection[str],
    say: ProgressCallback,
) -> None:
    """Warn about the binds that the release does not declare.

    Raise ConfigError instead if such a bind is added to a service that receives no updates.
    """
    used = select_binds(spec, declared).binds
    unused = [bind for bind in spec.binds if bind not in used]
    if not unused:
        return
    names = ", ".join(bind.name for bind in unused)
    cause = f"has no bind {names} (declared binds: {', '.join(sorted(declared)) or 'none'})"
    receives_updates = spec.strategy is not Strategy.NONE and not spec.ident.is_full
    is_added = existing_spec is None or not set(unused) <= set(existing_spec.binds)
    if is_added and not receives_updates:
        raise ConfigError(
            str(spec.ident),
            cause,
            next=(
                "remove the bind; to keep it for a later release, load "
                f"{spec.ident.family} with --strategy rolling or at-once"
            ),
        )
    say(
        progress.warning(
            f"the current release of {spec.name} {cause}; a bind takes effect with a release that "
            "declares it"
        )
    )


def check_balancers(spec: ServiceSpec, exports: Mapping[str, str]) -> None:
    """Raise ConfigError if a load balancer uses a port that the package does not export."""
    for balancer in spec.load_balancers:
        port = balancer.option("port")
        if port and not port.isdecimal() and port not in exports:
            export_names = ", ".join(sorted(exports)) or "nothing"
            raise ConfigError(
                f"load balancer {balancer}",
                f"{port!r} is not exported by {spec.ident} (it exports {export_names})",
                next="set port= to a port number or the name of an export",
            )


def check_instances(
    spec: ServiceSpec, existing_spec: ServiceSpec | None, processes: Mapping[str, ProcessSettings]
) -> None:
    """Raise ConfigError if an instance count is added for a process that cannot be scaled.

    Existing counts are not checked, because they may refer to the processes of another release.
    """
    added_names = set(spec.instances)
    if existing_spec is not None:
        added_names -= set(existing_spec.instances)
    for name in sorted(added_names):
        if name not in processes:
            scalable_names = ", ".join(
                process_name
                for process_name, settings in processes.items()
                if settings.schedule is None
            )
            if not scalable_names:
                scalable_names = "only the main process, which cannot be scaled"
            raise ConfigError(
                f"service {spec.name}",
                f"has no process {name} (available: {scalable_names})",
                next="stead svc status",
            )
        if processes[name].schedule is not None:
            raise ConfigError(
                f"service {spec.name}",
                f"process {name} is a job and cannot be scaled",
                next="stead svc status",
            )
