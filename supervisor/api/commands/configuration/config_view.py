"""Handle `config show`, `config history` and `config diff`.

These commands display a group's configuration, the source of each value, and earlier versions. A
configuration is merged from *layers*, such as the package's defaults and the group's document,
which is stored in the ring.

- The caller's role determines which values are visible (see disclosure.py).
- If the group has no service on this host, the schema comes from the package that other hosts run,
  provided that package is installed here.
- If this host does not use a version, the output explains why.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from hart.config.layers import dotted, key_path, layered
from hart.config.redacted import REDACTED
from hart.config.secret_reference import is_reference
from hart.ident import Ident
from hart.toml import dumps
from steadlib.errors import NotFoundError
from steadlib.spelling import find_nearest
from supervisor.api.commands.configuration.config import choose_disclosure
from supervisor.api.commands.configuration.config_change import read_table_or_empty
from supervisor.api.commands.configuration.config_store import (
    find_group_release,
    list_local_services,
    prepare_installed_release,
)
from supervisor.api.commands.configuration.config_wait import find_rollback
from supervisor.api.commands.deploy_view import find_service_group, resolve_config_group
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.text import flatten_table, to_serializable
from supervisor.model.groups.config import NO_REVISION, ConfigDocument, ConfigId, find_document
from supervisor.model.groups.config_diff import diff_configs
from supervisor.model.groups.config_form import build_form_fields, flatten_leaves
from supervisor.model.messages.config import ConfigForm, GetConfigForm
from supervisor.model.messages.config_view import (
    ConfigDiff,
    ConfigHistory,
    ConfigVersion,
    ConfigView,
    DiffConfig,
    GetConfigHistory,
    LayerValue,
    ShowConfig,
)
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec
from supervisor.model.template_rendering.config_state import ConfigState
from supervisor.model.template_rendering.disclosure import Disclosure, redact_config
from supervisor.model.template_rendering.release import (
    PreparedRelease,
    collect_layers,
    configure_newest,
    merge_and_validate_config,
    prepare_release,
)

DIFF_ROWS_MAX: Final = 2000  # The maximum number of rows in a diff between two versions.
Layers = list[tuple[str, Mapping[str, object]]]
UNKNOWN_PACKAGE_NOTICE: Final = (
    "the package is not known on this host, so secrets cannot be identified"
)
UNDECLARED_NOTICE: Final = (
    "values not declared in a schema are hidden; viewing them requires the administer role"
)


@handler()
async def show(host: Host, request: ShowConfig, _: ProgressCallback) -> ConfigView:
    """Return the merged configuration of a service or group.

    The reply includes the layer that provides each value and the list of stored versions. If the
    request names a key to explain, the reply also includes that key's value in every layer.
    """
    target = request.target
    redactor = host.journal.redactor
    is_plain_name = "." not in target and "/" not in target
    if is_plain_name and target not in host.services:
        target = str(find_service_group(host, target) or target)
    with redactor.restore_in_errors(privileged=request.is_privileged):
        resolved = find_config_target(host, target)
    if resolved is None:
        return show_document(host, ServiceGroup.parse(target), request)
    spec, prepared, config_state = resolved
    group = spec.service_group
    if request.applied_only:
        return replace(show_document(host, group, request), release=str(prepared.package.ident))
    layers = collect_layers(host, spec, prepared, config_state.document)
    cfg, origins = merge_and_validate_config(host, spec, prepared, config_state.document)
    view = build_view(host, group, prepared, cfg, layers, request)
    # The stored reason for a rejected version has placeholders instead of configuration values.
    rejection = config_state.rejection_reason
    if request.is_privileged:
        rejection = redactor.restore(rejection)
    return replace(
        view,
        release=str(prepared.package.ident),
        origins=dict(origins),
        version=config_state.effective_version or None,
        newest_version=host.group_configs.current_version(group) or None,
        rejection_reason=rejection or None,
    )


def show_document(host: Host, group: ServiceGroup, request: ShowConfig) -> ConfigView:
    """Return the ring's configuration document for a group, without any local layers.

    This is all that can be shown for a group that has no service on this host.
    """
    document = host.group_configs.current(group)
    if document is None and request.applied_only:
        document = ConfigDocument(NO_REVISION, "")
    if document is None:
        raise NotFoundError(
            f"service group {group}",
            "has no configuration and no service on this host",
            next="list services with `stead svc status`",
        )
    name = f"version {document.version} of {group}"
    table = document.parse_table(group)
    view = build_view(host, group, find_group_release(host, group), table, [(name, table)], request)
    return replace(
        view,
        version=document.version or None,
        newest_version=document.version or None,
        origins=dict.fromkeys(flatten_table(table), name),
    )


def build_view(
    host: Host,
    group: ServiceGroup,
    prepared: PreparedRelease | None,
    cfg: Mapping[str, object],
    layers: Layers,
    request: ShowConfig,
) -> ConfigView:
    """Build a view of a configuration with only the values that the caller may see."""
    disclosure = choose_disclosure(request, reveal=request.reveal)
    config = redact_config(prepared, cfg, disclosure)
    secrets: set[str] = set()
    if prepared is not None and prepared.schema is not None and disclosure is not Disclosure.ALL:
        secrets.update(prepared.schema.secrets())
    undeclared: set[str] = set()
    if disclosure is Disclosure.PUBLIC:
        undeclared = {key for key, value in flatten_table(config).items() if value == REDACTED}
    result = ConfigView(
        group=str(group),
        versions=host.group_configs.versions(group),
        config=to_serializable(config),
        hidden=sorted(secrets | undeclared),
        has_schema=prepared is not None and prepared.schema is not None,
        notice=choose_notice(prepared, disclosure, cfg),
    )
    if request.explain_key is not None:
        result = replace(
            result,
            key_layers=list_layer_values(
                request.explain_key,
                layers,
                cfg,
                partial(redact_config, prepared, disclosure=disclosure),
            ),
        )
    return result


def choose_notice(
    prepared: PreparedRelease | None, disclosure: Disclosure, *tables: Mapping[str, object]
) -> str | None:
    """Return a notice if undeclared values are hidden or secrets cannot be recognized."""
    if disclosure is Disclosure.PUBLIC:
        undeclared = any(
            redact_config(prepared, table, disclosure)
            != redact_config(prepared, table, Disclosure.UNMARKED)
            for table in tables
        )
        return UNDECLARED_NOTICE if undeclared else None
    if prepared is None and disclosure is Disclosure.UNMARKED:
        return UNKNOWN_PACKAGE_NOTICE
    return None


def find_config_target(
    host: Host, target: str
) -> tuple[ServiceSpec, PreparedRelease, ConfigState] | None:
    """Look up a service by group, service name, or the ident of an installed package.

    Return its spec, release and configuration state, or None if the group has no service on this
    host.
    """
    is_ident = "/" in target
    is_group = "." in target and not is_ident
    name = Ident.parse(target).name if is_ident else target.partition(".")[0]
    service = host.services.get(name)
    if service is not None and (not is_group or target == str(service.spec.service_group)):
        # The version in use may have been rolled back without the service having been rendered
        # again yet.
        rolled_back = find_rollback(
            host, service.spec.service_group, service.configuration.state.effective_version
        )
        if service.run.prepared is not None and service.run.cfg is not None and rolled_back is None:
            return service.spec, service.run.prepared, service.configuration.state
        spec = service.spec
        prepared = service.run.prepared or prepare_installed_release(host, service.spec)
    elif is_ident:
        spec = ServiceSpec(ident=Ident.parse(target).family)
        prepared = prepare_release(host, spec, host.installed_packages.get(Ident.parse(target)))
    elif is_group:
        return None
    else:
        raise NotFoundError(
            f"service {target}",
            "is not loaded on this host",
            next="list services with `stead svc status`, or specify a group as SERVICE.GROUP",
        )
    selection = configure_newest(host, spec, prepared, host.group_configs)
    return (
        spec,
        prepared,
        ConfigState(
            newest_version=selection.newest_version,
            document=selection.document,
            rejection_reason=selection.rejection_reason,
        ),
    )


def list_layer_values(
    key: str,
    layers: Layers,
    cfg: Mapping[str, object],
    redact: Callable[[Mapping[str, object]], Mapping[str, object]],
) -> list[LayerValue]:
    """Return the value of a key in each layer, with the effective value first.

    Tables are merged across all layers. For any other value, the last layer wins. `redact` returns
    a table as the caller is allowed to see it.
    """
    path = key_path(key)
    effective = get_value_at(cfg, path)
    if effective is None:
        suggestion = find_nearest(key, flatten_table(cfg))
        raise NotFoundError(
            f"key {key}",
            "has no value in any layer",
            next=f"did you mean {suggestion}?" if suggestion else "",
        )
    is_merged_table = isinstance(effective, Mapping) and not is_reference(effective)
    rows = []
    for name, table in reversed(layers):
        value = get_value_at(table, path)
        if value is None:
            rows.append(LayerValue(layer=name, value=None, wins=False))
            continue
        is_effective = is_merged_table or not any(row.wins for row in rows)
        rows.append(
            LayerValue(
                layer=name,
                value=to_serializable(get_value_at(redact(table), path)),
                wins=is_effective,
            )
        )
    return sorted(rows, key=lambda row: not row.wins)


def get_value_at(table: Mapping[str, object], path: list[str]) -> Any:
    """Return the value at a key path, or None if there is none.

    Every path inside a redacted table is also redacted.
    """
    value: Any = table
    for part in path:
        if value == REDACTED:
            return REDACTED
        value = value.get(part) if isinstance(value, Mapping) else None
    return value


@handler()
async def history(host: Host, request: GetConfigHistory, _: ProgressCallback) -> ConfigHistory:
    """Return the stored configuration versions, newest first.

    Each row has the author, time, reason, changed keys, and the number of members that use the
    version.
    """
    group = resolve_config_group(host, request.group)
    documents = host.group_configs.list_all(group)
    if not documents:
        raise NotFoundError(
            f"service group {group}",
            "has no configuration",
            next=f"stead config apply {group} FILE",
        )
    reports = [member.config_report for member in host.census.reachable_members(group)]
    active_documents = [
        find_document(documents, ConfigId(report.active_revision, report.active_hash))
        for report in reports
    ]
    rows = []
    for document in documents:
        previous = next((other for other in documents if other.version < document.version), None)
        rows.append(
            ConfigVersion(
                version=document.version,
                at=clock.format_timestamp(document.applied_at) if document.applied_at else None,
                by=document.author,
                operator_reason=document.reason,
                members=active_documents.count(document),
                changed=list_changed_keys(previous, document, group),
                read_error=document.read_error or None,
            )
        )
    return ConfigHistory(group=str(group), members=len(reports), rows=rows)


def list_changed_keys(
    before: ConfigDocument | None, after: ConfigDocument, group: ServiceGroup
) -> list[str]:
    """Return the names of the changed keys, which are never secret."""
    old, new = read_table_or_empty(before, group), read_table_or_empty(after, group)
    # Only keys are returned, so the same tables serve as both the displayed and the real values.
    return [row.key for row in diff_configs(old, new, old, new)][:DIFF_ROWS_MAX]


@handler()
async def diff(host: Host, request: DiffConfig, _: ProgressCallback) -> ConfigDiff:
    """Compare two configuration versions key by key.

    By default, compare the last two versions. If only one version is given, compare it with the
    current one. A group's first version is compared with an empty document.
    """
    group = resolve_config_group(host, request.group)
    versions = host.group_configs.versions(group)
    if not versions:
        raise NotFoundError(
            f"service group {group}",
            "has no configuration",
            next=f"stead config apply {group} FILE",
        )
    if request.versions:
        old, new = [*request.versions, versions[-1]][:2]  # The second defaults to the current one.
    else:
        old = versions[-2] if len(versions) > 1 else NO_REVISION
        new = versions[-1]
    before = (
        host.group_configs.get_document(group, old).parse_table(group) if old != NO_REVISION else {}
    )
    after = (
        host.group_configs.get_document(group, new).parse_table(group) if new != NO_REVISION else {}
    )
    prepared = find_group_release(host, group)
    disclosure = choose_disclosure(request, reveal=request.reveal)
    rows = diff_configs(
        redact_config(prepared, before, disclosure),
        redact_config(prepared, after, disclosure),
        before,
        after,
    )
    return ConfigDiff(
        group=str(group),
        from_=old,
        to=new,
        rows=rows[:DIFF_ROWS_MAX],
        has_schema=prepared is not None and prepared.schema is not None,
        notice=choose_notice(prepared, disclosure, before, after),
    )


@handler()
async def config_form(host: Host, request: GetConfigForm, _: ProgressCallback) -> ConfigForm:
    """Return the values for the configuration form.

    The values are not validated, so that the user can correct invalid ones.
    """
    group = resolve_config_group(host, request.group)
    disclosure = choose_disclosure(request, reveal=request.reveal)
    service = next(iter(list_local_services(host, group)), None)
    if service is None:
        raise NotFoundError(
            f"service group {group}",
            "has no service on this host",
            next=f"stead config apply {group} FILE",
        )
    prepared = service.run.prepared or prepare_installed_release(host, service.spec)
    document = host.proposer.latest_config(group)
    table = read_table_or_empty(document, group)
    with host.journal.redactor.restore_in_errors(privileged=request.is_privileged):
        # The group's layer is added separately, because its document may be unreadable.
        local_layers = collect_layers(host, service.spec, prepared, None)
        cfg, _origins = layered([*local_layers, (str(group), table)])
    visible_config = redact_config(prepared, cfg, disclosure)
    return ConfigForm(
        member=host.ring.members.me.id.hex(),
        version=document.version if document is not None else None,
        expected_version=host.group_configs.current_version(group),
        config=to_serializable(visible_config),
        toml=dumps(visible_config),
        group_keys=[
            dotted(path)
            for path in flatten_leaves(visible_config)
            if get_value_at(table, [*path]) is not None
        ],
        fields=(
            build_form_fields(prepared.schema.document, visible_config)
            if prepared.schema is not None
            else None
        ),
        notice=choose_notice(prepared, disclosure, cfg),
    )
