"""Handle the requests that `stead apply` and `stead export` send to the supervisor.

The handlers report this host's state, validate services, and return the data that the ring stores
for them. A *spec* holds the settings of one loaded service, and a *recorded* release is the one
that a backup names. A *host file* is the input of `stead apply`.

- Applying a file uses this module only to install missing packages on request. All other changes
  use the ordinary commands, which model/host_file/host_plan.py selects on the client side.
- A backup contains the groups of this host's own services. In a single-host ring it contains all
  groups, because no other host has a copy.
- Secrets that this host can read are returned in plain text, so `backup` and `restore` accept only
  local requests.
- Other ring documents (operators, join tokens and rules, and freezes) are restored only if the ring
  does not have them. Leases, rollouts and member state are not restored, because they were only
  valid at the time of the backup.
"""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, Iterable, Iterator
from dataclasses import replace
from typing import Final

from msgspec import structs

from hart.config.schema import Schema
from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from steadlib.errors import ConflictError, FormatError, InputError, NotFoundError, SteadError
from steadlib.messages import to_plain
from supervisor.api.commands.configuration.config_store import (
    list_local_services,
    prepare_installed_release,
)
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services import admission
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.gossip.concurrency import tables
from supervisor.gossip.records.records import NO_REVISION
from supervisor.model.groups.config import ConfigDocument, parse_document
from supervisor.model.lifecycle import release_choice
from supervisor.model.messages.host_file import (
    BackupEntry,
    CheckedSpec,
    CheckSpec,
    GetBackup,
    GetGroupDocuments,
    GetGroupVersions,
    GetHostState,
    GroupConfig,
    GroupDocuments,
    HostState,
    RestoreDocument,
)
from supervisor.model.secrets import sealed
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec

# The other ring documents that a backup includes, such as `ring/operators` or
# `group/web.default/freeze`.
BACKED_UP_KEYS: Final = re.compile(
    r"ring/(?:operators|join|join-rules|freeze)|group/[^/]+/(?:freeze|secret-rules)"
)
# A fleet's backups also have the records of the reverse proxy's certificates.
CERTIFICATE_KEYS: Final = re.compile(r"group/[^/]+/(?:certificates|certificate/[^/]+)")


@handler()
async def get_host_state(host: Host, request: GetHostState, say: ProgressCallback) -> HostState:
    """Return this host's specs and the configuration of all groups.

    Specs of one-off jobs are omitted. Groups without a configuration document are included, and
    each group lists its secret keys. The reply contains secrets, which is safe because only the
    supervisor's owner can use the control socket.
    """
    if request.await_ring:
        await admission.await_ring(host, say)
    scan = host.specs.read_changes()
    groups = {
        *host.group_configs.list_group_names(),
        *(str(spec.service_group) for spec in scan.specs.values()),
    }
    return HostState(
        services={
            name: mark_shared_data(host, spec).render()
            for name, spec in scan.specs.items()
            if not spec.run_once
        },
        complaints=scan.errors,
        config={
            name: build_group_config(host, ServiceGroup.parse(name)) for name in sorted(groups)
        },
    )


def mark_shared_data(host: Host, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with `share_data` set if the service already shares data.

    An earlier version of Stead may have allowed the service to use another service's data. The flag
    lets it be loaded that way again.
    """
    service = host.services.get(spec.name)
    shares_data = (
        spec.instance is not None and service is not None and service.data_notices.shares_data
    )
    return replace(spec, share_data=True) if shares_data else spec


def build_group_config(host: Host, group: ServiceGroup) -> GroupConfig:
    document = host.proposer.latest_config(group)
    secrets: set[str] = set()
    schemas: list[Schema] = []
    is_package_known = False
    for service in list_local_services(host, group):
        try:
            prepared = service.run.prepared or prepare_installed_release(host, service.spec)
        except InputError:
            continue  # An unreadable package provides no schema information.
        is_package_known = True
        if prepared.schema is not None:
            schemas.append(prepared.schema)
            secrets |= prepared.schema.secrets()
    text: str | None = ""
    if document is not None:
        text = None if document.read_error else document.text  # None marks an unreadable document.
    declared_in_all: set[str] = set()
    if schemas:
        declared_in_all = set.intersection(*(schema.declared() for schema in schemas))
    return GroupConfig(
        version=host.group_configs.current_version(group),
        text=text,
        secrets=sorted(secrets),
        declared=sorted(declared_in_all),
        known=is_package_known,
        schema=bool(schemas),
    )


@handler(quotes_services=True)
async def check_spec(host: Host, request: CheckSpec, say: ProgressCallback) -> CheckedSpec:
    """Fully validate one service of a host file against its group's desired configuration.

    A missing package is installed. With `dry_run`, it is only reported.
    """
    spec = admission.parse_declared_spec(host, request.spec)
    group = spec.service_group
    document = (
        parse_document(group, host.group_configs.current_version(group) + 1, request.config)
        if request.config is not None
        else None
    )
    requested = choose_initial_release(host, spec, request.release)
    if request.dry_run:
        desired_state = await admission.find_group_state(host, spec)
        release = requested
        if desired_state is not None and desired_state.release:
            release = desired_state.release
        if desired_state is None or host.installed_packages.find(release) is None:
            return CheckedSpec(service=spec.name, release=None, wanted=str(release))
    try:
        package = await admit_with_fallback(host, spec, requested, say, document=document)
    except SteadError as error:
        host.load_errors[group] = str(error)
        raise
    host.load_errors.pop(group, None)
    return CheckedSpec(
        service=spec.name, release=str(package.ident) if package is not None else None
    )


def choose_initial_release(host: Host, spec: ServiceSpec, backed_up_release: str) -> Ident:
    """Return the current release, or the backed-up release if the service is not loaded."""
    if backed_up_release and host.specs.get(spec.name) is None:
        release = Ident.parse_full(backed_up_release)
        if release.satisfies(spec.ident):
            return release
    return get_release_to_keep(host, spec)


async def admit_with_fallback(
    host: Host,
    spec: ServiceSpec,
    release: Ident,
    say: ProgressCallback,
    *,
    document: ConfigDocument | None = None,
) -> InstalledPackage | None:
    """Call `admit_member`, using the newest release if the recorded one no longer exists."""
    if release != spec.ident and await admission.find_group_state(host, spec) is None:
        # If admission were deferred, the recorded release would be lost.
        await admission.await_ring(host, say)
    try:
        return await admission.admit_member(host, spec, release, say, document=document)
    except NotFoundError as error:
        if release == spec.ident or error.data.get("package") != str(release):
            raise
        say(
            f"{spec.name}: the recorded release {release} {error.cause}; "
            "using the latest release instead"
        )
        return await admission.admit_member(host, spec, spec.ident, say, document=document)


def get_release_to_keep(host: Host, spec: ServiceSpec) -> Ident:
    """Return the service's current release if it matches the spec, or else the spec's ident.

    As a result, a host file changes the release only if it names a different one.
    """
    service = host.services.get(spec.name)
    if service is None:
        return spec.ident
    choice = release_choice.keep_matching_choice(spec, service.records.current.choice)
    return choice.release if choice is not None else spec.ident


@handler()
async def backup(host: Host, request: GetBackup, _: ProgressCallback) -> AsyncGenerator[object]:
    async def stream() -> AsyncGenerator[object]:
        for entry in iter_backup_entries(host, request.groups):
            yield to_plain(entry if request.values else structs.replace(entry, value=None))

    return stream()


def iter_backup_entries(host: Host, extra_groups: Iterable[str] = ()) -> Iterator[BackupEntry]:
    """Yield the contents of a backup.

    The arguments of an entry are its kind, its group ("" if it has none), its name and its value.
    """
    for group in sorted({*list_backup_groups(host), *extra_groups}):
        yield from _iter_group_entries(host, group)
    for key in [*host.records.keys("ring/"), *host.records.keys("group/")]:
        record = host.records.get(key)
        if BACKED_UP_KEYS.fullmatch(key) and record is not None:
            yield BackupEntry("document", "", key, record.body)
    service_users = {
        service.run.prepared.account.user
        for service in host.services.values()
        if service.run.prepared and service.run.prepared.account.uid is not None
    }
    for user in sorted(service_users):
        yield BackupEntry("account", "", user)
    for name, service in sorted(host.services.items()):
        if service.release is not None:
            yield BackupEntry("release", "", name, str(service.release))


def _iter_group_entries(host: Host, group: str) -> Iterator[BackupEntry]:
    """Yield entries for a group, its uploaded files and its secrets."""
    yield BackupEntry("group", "", group)
    files, _errors = host.group_files.files(ServiceGroup.parse(group))
    for file in files:
        yield BackupEntry("file", group, file.name, file.data)
    for name in sealed.list_secret_names(host.records, group):
        try:
            plaintext = sealed.read(host.records, host.ring.identity.key, f"{group}/{name}")
            yield BackupEntry("secret", group, name, plaintext)
        except SteadError as error:  # This host cannot decrypt the secret, so report the reason.
            yield BackupEntry("unread", group, name, error.cause)


def list_backup_groups(host: Host) -> list[str]:
    """Return the groups whose documents would be lost along with this host."""
    local_groups = {str(spec.service_group) for spec in host.specs.read_changes().specs.values()}
    # A key has the form group/NAME/DOCUMENT.
    stored_groups = {key.split("/")[1] for key in host.records.keys("group/")}
    if len(host.ring.members) == 1:
        return sorted(local_groups | stored_groups)
    return sorted(local_groups)


@handler()
async def get_group_documents(
    host: Host, request: GetGroupDocuments, _: ProgressCallback
) -> GroupDocuments:
    """Return a group's configuration, its uploaded files, and its secrets in encrypted form."""
    group = ServiceGroup.parse(request.group)
    secrets = {
        name: sealed.get_stored_secret(host.records, str(group), name)
        for name in sealed.list_secret_names(host.records, str(group))
    }
    document = host.proposer.latest_config(group)
    prefix = f"group/{group}/"
    own_key = host.ring.identity.key.public_key
    files, _problems = host.group_files.files(group)
    records = filter(None, map(host.records.get, host.records.document_keys(prefix)))
    return GroupDocuments(
        written_here=[
            record.key.removeprefix(prefix) for record in records if record.author == own_key
        ],
        config=document.text if document is not None else "",
        files={file.name: file.data for file in files},
        secrets={
            name: secret.encode_body() for name, secret in secrets.items() if secret is not None
        },
    )


@handler()
async def get_group_versions(
    host: Host, request: GetGroupVersions, _: ProgressCallback
) -> dict[str, int]:
    """Return the version of every group document, including deleted ones.

    The shards of tables are omitted, because one that has been replaced never reaches other hosts.
    """
    keys = host.records.document_keys("group/")
    records = (host.records.get(key) for key in keys if not tables.is_shard(key))
    return {record.key: record.version.major for record in records if record is not None}


@handler()
async def restore(host: Host, request: RestoreDocument, _: ProgressCallback) -> None:
    """Restore a ring document, or raise ConflictError if the ring already has it."""
    key, body = request.key, request.body
    if not (BACKED_UP_KEYS.fullmatch(key) or CERTIFICATE_KEYS.fullmatch(key)):
        raise FormatError(
            f"document {key[:80]!r}", "is not a type of document that can be restored"
        )
    record = host.records.get(key)
    if record is not None and record.body is not None:
        raise ConflictError(key, "already exists")
    await host.ring.put(
        key, body, expect=NO_REVISION if record is None else record.version.major, requested=True
    )
    host.journal.write("ring", key, "restored from a backup")
