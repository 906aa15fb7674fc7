"""Validate a group's next configuration against the local services, and store it in the ring."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from hart.config.secret_reference import SecretReference, references
from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from steadlib.errors import ConflictError, InputError, NotFoundError, ServiceError
from steadlib.limits import RING_CONFIG_KEPT
from steadlib.listing import summarize_names
from supervisor.api.commands.configuration.config_change import (
    ConfigEdit,
    build_conflict_error,
    compose_document,
    find_hidden_keys,
)
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.model.groups.config import ConfigDocument, make_config_key
from supervisor.model.groups.config_diff import diff_configs
from supervisor.model.lifecycle.events import BACKOFF_STATES, UP_STATES
from supervisor.model.messages.config import ServiceEffect
from supervisor.model.messages.config_view import KeyChange
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec
from supervisor.model.template_rendering.core import restart_or_reload
from supervisor.model.template_rendering.core.binds import NotFedError, resolve_binds
from supervisor.model.template_rendering.core.restart_or_reload import FileAction
from supervisor.model.template_rendering.disclosure import Disclosure, redact_config
from supervisor.model.template_rendering.release import (
    PreparedRelease,
    Rendering,
    check_for_misread_values,
    configure_newest,
    merge_and_validate_config,
    prepare_release,
)
from supervisor.ring.lock.sessions import get_signer
from supervisor.ring.write_retry import is_stale, retry_on_stale_write
from supervisor.service.depot.release_check import check_release
from supervisor.service.instance import Service


class Effect(Struct, frozen=True, kw_only=True):
    """The effect of a configuration document on one group member.

    `rendering` is None if the member's binds are not satisfied. In that case the document was only
    validated against the schema.
    """

    service: Service
    action: FileAction | None  # What the service does, or None if nothing until its next start.
    reason: str  # The reason for that action.
    changed_keys: list[KeyChange]
    rendering: Rendering | None

    def to_row(self) -> ServiceEffect:
        return ServiceEffect(
            service=self.service.name,
            effect=str(self.action) if self.action is not None else "at its next start",
            reason=self.reason,
            changed=self.changed_keys,
        )


def get_base_document(host: Host, edit: ConfigEdit) -> ConfigDocument | None:
    """Return the document that a change is merged into.

    If this host lacks that version, a file counts as the complete configuration. Raise
    NotFoundError for a change of single keys, which would delete all other keys.
    """
    try:
        return host.proposer.latest_config(edit.group)
    except NotFoundError as error:
        is_file = bool(edit.body.strip()) and not edit.is_from_command_line and not edit.unset_keys
        if edit.replaces_all or is_file:
            return None
        raise NotFoundError(
            error.thing,
            error.cause,
            next=(
                "reconnect a host that has it, or pass the complete configuration: "
                f"stead config apply {edit.group} FILE"
            ),
        ) from None


def preview_document(host: Host, edit: ConfigEdit) -> ConfigDocument:
    """Return the document that would result from applying the change now."""
    return compose_document(
        edit, get_base_document(host, edit), host.group_configs.current_version(edit.group)
    )


async def read_secrets(
    host: Host,
    group: ServiceGroup,
    document: ConfigDocument,
    exclude: Collection[SecretReference] = (),
) -> set[SecretReference]:
    """Try to read the secrets that local members need and return their references."""
    if not list_local_services(host, group):
        return set()
    needed = {
        reference
        for reference in references(document.parse_table(group)).values()
        if reference not in exclude
    }
    await host.secrets.read(needed)
    return needed


async def ensure_package(
    host: Host, service: Service, release: Ident | None
) -> InstalledPackage | None:
    """Return the package for a release, installing it from the depot if necessary.

    The release defaults to the service's current release.
    """
    ident = release or service.release
    if ident is None:
        return None
    signer = get_signer()
    if signer is None or signer.release != str(ident):
        await check_release(host, service.spec, ident)
    return host.installed_packages.find(ident) or await host.depots.install(
        service.spec.url, ident, channel=service.spec.channel
    )


async def install_for_check(host: Host, edit: ConfigEdit, release: Ident | None) -> None:
    """Download the packages that `store_for_release` will need.

    Downloads can be slow, so this is done before taking the group's lock.
    """
    current_document = get_base_document(host, edit)
    new_document = compose_document(
        edit, current_document, host.group_configs.current_version(edit.group)
    )
    if new_document is not current_document:
        for service in list_local_services(host, edit.group):
            await ensure_package(host, service, release)


async def store_for_release(host: Host, edit: ConfigEdit, release: Ident | None) -> int:
    """Store a configuration to be rolled out with a release and return its version.

    The configuration is validated against that release rather than the running one.
    """
    group = edit.group
    current_version = host.group_configs.current_version(group)
    current_document = get_base_document(host, edit)
    document = compose_document(edit, current_document, current_version)
    if document is current_document:
        return document.version
    newest_document = host.group_configs.current(group)
    if (
        newest_document is not None
        and newest_document.uses_rollout
        and newest_document.text == document.text
    ):
        return newest_document.version  # An earlier attempt has already stored this text.
    refuse_to_evict_active_version(host, group, document)
    for service in list_local_services(host, group):
        if (package := await ensure_package(host, service, release)) is not None:
            with host.journal.redactor.restore_in_errors(privileged=edit.privileged):
                prepared = prepare_release(host, service.spec, package)
                merge_and_validate_config(host, service.spec, prepared, document)
                check_for_misread_values(host, service.spec, prepared, document)
    await host.ring.put(
        make_config_key(group),
        replace(document, uses_rollout=True).encode_body(),
        expect=current_version,
        requested=True,
    )
    host.journal.write(
        "config",
        str(group),
        f"version {document.version} stored for a rollout",
        by=edit.by,
        why=edit.reason,
    )
    return document.version


def refuse_to_evict_active_version(
    host: Host, group: ServiceGroup, document: ConfigDocument
) -> None:
    """Raise ConflictError if storing a document could evict the active version.

    The history keeps only the last RING_CONFIG_KEPT versions. The active version is the one that
    the members should run, and it must remain there no matter how many later versions have failed.
    """
    active_version = host.rollouts.get_desired_state(group).config
    stored_versions = [stored.version for stored in host.group_configs.list_stored(group)]
    if not active_version or active_version not in stored_versions:
        return
    newer_versions = [version for version in stored_versions if version > active_version]
    if (
        # Leave room in the history for the active version and the new one.
        len(newer_versions) >= RING_CONFIG_KEPT - 2
        and document.text != host.group_configs.get_document(group, active_version).text
    ):
        raise ConflictError(
            f"configuration of {group}",
            f"{len(newer_versions)} versions are already stored after the active version "
            f"{active_version}, and another could evict it from the history",
            next=(
                f"make the active version the latest first: stead config revert {group} "
                f"{active_version}"
            ),
        )


@retry_on_stale_write
async def store(
    host: Host,
    edit: ConfigEdit,
    say: ProgressCallback,
    disclosure: Disclosure,
    *,
    dry_run: bool,
    attempted_secrets: Collection[SecretReference] = (),
) -> tuple[ConfigDocument, list[Effect], bool]:
    """Merge, validate and store a configuration document.

    Return the document, its effect on each local member, and whether it is a new version.
    If another version is stored first, the operation is retried unless the request specified a
    version.
    """
    group = edit.group
    current_version = host.group_configs.current_version(group)
    current_document = get_base_document(host, edit)
    hidden_keys = []
    if dry_run and not edit.privileged:
        hidden_keys = find_hidden_keys(
            edit,
            current_document,
            partial(redact_config, find_group_release(host, group), disclosure=disclosure),
        )
    versioned_edit = edit
    if hidden_keys and edit.version is None:
        # Force a new version, because reporting no change would confirm a guessed hidden value.
        versioned_edit = replace(edit, version=current_version + 1)
    document = compose_document(versioned_edit, current_document, current_version)
    is_new = document is not current_document
    if is_new and host.proposer.uses_rolling_strategy(group):
        document = replace(document, uses_rollout=True)
        refuse_to_evict_active_version(host, group, document)
        host.proposer.check_members_can_roll_out(group)
    local_services = list_local_services(host, group)
    await read_secrets(host, group, document, exclude=attempted_secrets)
    effects = [
        predict_effect(host, service, document, disclosure, hidden_keys)
        for service in local_services
    ]
    if is_new and not dry_run:
        try:
            await host.ring.put(
                make_config_key(group),
                document.encode_body(),
                expect=current_version,
                revision=edit.version,
                requested=True,
            )
        except ConflictError as error:
            if not is_stale(error) or edit.expected_version is not None or edit.version is not None:
                raise build_conflict_error(group, error.data.get("current")) from None
            say(f"{group} was modified concurrently; retrying")
            raise  # The decorator calls this function again.
    return document, effects, is_new


def list_local_services(host: Host, group: ServiceGroup) -> list[Service]:
    """Return the services on this host that belong to the group."""
    return [
        service
        for service in host.services.values()
        if service.spec.service_group == group and not service.is_unloading
    ]


def predict_effect(
    host: Host,
    service: Service,
    document: ConfigDocument,
    disclosure: Disclosure,
    hidden_keys: Sequence[str] = (),
) -> Effect:
    """Validate a document for one member and return the effect it would have.

    Validation errors propagate. The keys in `hidden_keys` are always reported as changed.
    """
    prepared = service.run.prepared or prepare_installed_release(host, service.spec)
    old_cfg = service.run.cfg
    if old_cfg is None:
        old_cfg, _ = configure_newest(host, service.spec, prepared, host.group_configs).result
    secrets = service.secrets.get_values(starting=False)
    cfg, _ = merge_and_validate_config(host, service.spec, prepared, document, secrets)
    check_for_misread_values(host, service.spec, prepared, document)
    changed_keys = diff_configs(
        redact_config(prepared, old_cfg, disclosure),
        redact_config(prepared, cfg, disclosure),
        old_cfg,
        cfg,
        always_include=hidden_keys,
    )
    try:
        bound, _ = resolve_binds(
            service.spec,
            prepared.package.metadata,
            host.census,
            service.run.bound_members,
            is_waiting_to_start=False,
        )
        rendering = service.configuration.render_with(
            prepared,
            document=document,
            census=host.census,
            binds=bound,
            secrets=secrets,
        )
    except NotFedError as error:  # A bind, which is a dependency on another group, is unsatisfied.
        return Effect(
            service=service,
            action=None,
            reason=error.cause,
            changed_keys=changed_keys,
            rendering=None,
        )
    action, reason = _predict_action(service, rendering, hidden_keys)
    return Effect(
        service=service,
        action=action,
        reason=reason,
        changed_keys=changed_keys,
        rendering=rendering,
    )


def _predict_action(
    service: Service, rendering: Rendering, hidden_keys: Sequence[str]
) -> tuple[FileAction | None, str]:
    """Return what a service would do with newly rendered files, and the reason."""
    if service.machine.state in BACKOFF_STATES:
        return (
            FileAction.RESTART,
            "the service is waiting after a failure and is retried immediately",
        )
    if service.machine.state not in UP_STATES:
        return None, f"the service is {service.machine.state}"
    if hidden_keys:
        return FileAction.RESTART, (
            f"worst case: comparing the hidden value of {summarize_names(hidden_keys)} requires "
            "the administer role"
        )
    # Compare the files and inputs with which the service is running to the new ones.
    last_run = service.records.current.run
    verdict = restart_or_reload.choose_file_action(
        last_run.applied, rendering.digests, last_run.basis, rendering.inputs
    )
    return verdict.action, verdict.reason


def find_group_release(host: Host, group: ServiceGroup) -> PreparedRelease | None:
    """Return the group's prepared release, or None if it is not installed on this host.

    A local member's release takes precedence over the releases that other hosts run.
    """
    for service in list_local_services(host, group):
        return service.run.prepared or prepare_installed_release(host, service.spec)
    for release in dict.fromkeys(member.pkg for member in host.census.members(group)):
        with suppress(InputError, ServiceError):
            if (package := host.installed_packages.find(release)) is not None:
                return prepare_release(host, ServiceSpec(ident=release.family), package)
    return None


def find_release_to_configure(host: Host, group: ServiceGroup) -> PreparedRelease | None:
    """Return the release whose schema and defaults determine the types of the group's values.

    If the group's release is not known yet, use the installed package that has the service's name,
    provided there is exactly one.
    """
    prepared = find_group_release(host, group)
    if prepared is None:
        families = {
            package.ident.family
            for package in host.installed_packages.list()
            if package.ident.name == group.service
        }
        if len(families) == 1:
            ident = families.pop()
            prepared = prepare_release(
                host, ServiceSpec(ident=ident), host.installed_packages.get(ident)
            )
    return prepared


def prepare_installed_release(host: Host, spec: ServiceSpec) -> PreparedRelease:
    return prepare_release(host, spec, host.installed_packages.get(spec.ident))
