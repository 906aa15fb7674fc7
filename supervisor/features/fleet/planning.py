"""Handle the requests with which `stead apply` plans a fleet file."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from hart.config.declared_types import convert_to_declared_types
from hart.config.layers import merge
from hart.config.schema import Problem, Schema
from hart.config.secret_reference import refuse_other_groups
from hart.keys.cache import KeyCache, KeyKind, parse_key
from hart.metafiles import Metadata
from hart.toml import dumps, loads
from steadlib.errors import ConfigError, InputError, NotFoundError, SteadError, UsageError
from supervisor.api.commands.configuration.config_change import read_table_or_empty
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services import admission
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.text import flatten_table
from supervisor.features.fleet import electors
from supervisor.features.fleet.core.validation import validate_role
from supervisor.features.fleet.planning_messages import (
    ADDRESS_KEYS,
    CheckGroups,
    GroupDraft,
    GroupFacts,
    GroupVerdict,
    InspectRing,
    RingFacts,
    RoleKey,
)
from supervisor.features.fleet.secrets import handlers  # noqa: F401 (This registers them.)
from supervisor.features.fleet.secrets.facts import inspect_secrets, list_excluded, list_reader_keys
from supervisor.features.snapshots import role_key
from supervisor.gossip.keys.identity import member_id
from supervisor.model.groups.census import TurnStep
from supervisor.model.groups.config import ConfigDocument, parse_document
from supervisor.model.groups.config_diff import values_equal
from supervisor.model.groups.web_table import WEB_KEY, has_web_table, without_web_table
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec, check_binds
from supervisor.model.template_rendering.disclosure import exported_ports, parse_port
from supervisor.model.template_rendering.release import refuse_non_finite
from supervisor.ring.admission.secret_permits import read_rules_text, rules_key


@handler()
async def inspect_ring(host: Host, request: InspectRing, say: ProgressCallback) -> RingFacts:
    await admission.await_ring(host, say)
    proven = {peer.id.hex(): role_key.read_proven_key(host, peer) for peer in host.ring.members}
    role_keys = await fetch_role_keys(host, request.roles, proven) if host.settings.role_key else {}
    stored_groups = {key.split("/")[1] for key in host.records.keys("group/")}
    return RingFacts(
        member_id=host.sys.member_id,
        now=clock.wall(),
        is_locked=host.records.is_locked,
        has_role_key=bool(host.settings.role_key),
        key_holders=[member for member, key in proven.items() if key],
        role_keys=role_keys,
        reader_keys=list_reader_keys(host),
        missing_hosts_reason=host.ring.missing_instances_reason,
        follows_electors=True,
        groups={
            name: inspect_group(host, ServiceGroup.parse(name))
            for name in sorted(stored_groups.union(host.census.groups))
        },
    )


async def fetch_role_keys(
    host: Host, roles: tuple[str, ...], proven: Mapping[str, bytes]
) -> dict[str, RoleKey]:
    keys = {}
    for role in roles:
        validate_role(role)
        if key := await role_key.fetch_public_key(host, role):
            members = [member for member in proven if proven[member] == key]
            keys[role] = RoleKey(public_key=key.hex(), id=member_id(key).hex(), members=members)
    return keys


def get_latest_config(host: Host, group: ServiceGroup) -> ConfigDocument:
    try:
        return host.proposer.latest_config(group) or ConfigDocument(0, "")
    except NotFoundError as error:
        return ConfigDocument(host.group_configs.current_version(group), "", read_error=error.cause)


def list_serving(host: Host, group: ServiceGroup) -> list[str]:
    return [member.sys.member_id for member in host.census.serving_members(group)]


def list_settled(host: Host, group: ServiceGroup) -> list[str]:
    """Return the serving members, except those that still run with outdated files."""
    return [
        member.sys.member_id
        for member in host.census.serving_members(group)
        if member.turn is None or member.turn.step is not TurnStep.WAITING
    ]


def inspect_group(host: Host, group: ServiceGroup) -> GroupFacts:
    latest, electorate = get_latest_config(host, group), host.leases.electorate(group)
    rules, rules_text = host.records.get(rules_key(str(group))), ""
    with suppress(InputError):  # Unreadable rules admit nobody, and can be replaced.
        rules_text = read_rules_text(rules)
    return GroupFacts(
        members=[member.sys.member_id for member in host.census.members(group)],
        serving=list_settled(host, group),
        electors=[member.hex() for member in electorate.members] if electorate else [],
        electorate_version=electors.read_version(host, group) if electorate else 0,
        secrets=inspect_secrets(host, group),
        excluded=list_excluded(host, str(group)),
        rules=rules_text,
        rules_author=member_id(rules.author).hex() if rules else "",
        newest_version=host.group_configs.current_version(group),
        version=latest.version,
        config=None if latest.read_error else latest.text,
        author=latest.author,
    )


@handler()
async def check_groups(
    host: Host, request: CheckGroups, _: ProgressCallback
) -> dict[str, GroupVerdict]:
    verdicts = {}
    for name, draft in request.drafts.items():
        try:
            verdicts[name] = await check_group(host, ServiceGroup.parse(name), request)
        except (InputError, UsageError) as error:
            verdicts[name] = GroupVerdict(config=draft.config, error=error.cause)
    return verdicts


async def check_group(host: Host, group: ServiceGroup, request: CheckGroups) -> GroupVerdict:
    draft = request.drafts[str(group)]
    config = parse_document(group, 1, draft.config.encode()).parse_table(group)
    refuse_non_finite(config, str(group))
    refuse_other_groups(config, str(group))
    spec = ServiceSpec.parse(draft.spec, thing=str(group)) if draft.spec else None
    try:
        metadata = await find_metadata(host, group, spec, request)
    except SteadError as error:
        verdict = GroupVerdict(config=draft.config, unchecked_reason=str(error))
    else:
        if spec is not None:
            check_binds(spec, metadata.binds)
            admission.check_balancers(spec, metadata.exports)
        verdict = check_config(host, group, metadata, config)
    version = find_rolled_back_version(host, group, draft, loads(verdict.config, thing=str(group)))
    return replace(verdict, rolled_back_version=version)


async def find_metadata(
    host: Host, group: ServiceGroup, spec: ServiceSpec | None, request: CheckGroups
) -> Metadata:
    """Return the metadata of the release that the group runs, or else of the one that it would."""
    running = [member.pkg for member in host.census.reachable_members(group)]
    if spec is None:
        if not running:
            raise NotFoundError(str(group), "has no members")
        spec = ServiceSpec(ident=running[0])
    ident = next((release for release in running if release.satisfies(spec.ident)), spec.ident)
    if (package := host.installed_packages.find(ident)) is not None:
        return package.metadata
    with TemporaryDirectory(prefix="stead-check-") as directory:
        keys = KeyCache(Path(directory, "keys"))
        for entry in host.depots.keys.list():
            if entry.kind is KeyKind.SIGNING_PUBLIC:
                with suppress(SteadError):
                    keys.store(host.depots.keys.public(entry.key))
        for text in request.origin_keys:
            keys.store(parse_key(text))
        url = spec.url or request.depot_url or None
        return await host.depots.fetch_metadata(url, ident, spec.channel, keys, Path(directory))


def check_config(
    host: Host, group: ServiceGroup, metadata: Metadata, config: dict[str, object]
) -> GroupVerdict:
    """Describe a configuration as the package would use it, or raise ConfigError."""
    defaults = loads(metadata.default_config, thing="default.toml")
    current = read_table_or_empty(get_latest_config(host, group), group)
    serving = list_serving(host, group)
    schema = None
    if metadata.schema:
        schema = Schema.load(metadata.schema, thing=f"config.schema.json of {metadata.ident}")
        config = convert_to_declared_types(config, schema)
        problems = list_problems(schema, defaults, config)
        if serving:
            # A required key that is already missing must come from each host's own settings.
            known = list_problems(schema, defaults, current)
            problems = [item for item in problems if not (item.is_missing and item in known)]
        if problems:
            summary = "; ".join(f"{problem.key}: {problem.message}" for problem in problems[:5])
            raise ConfigError(str(group), summary)
    ports = list_ports(metadata, merge(defaults, config))
    keeps_ports = ports == list_ports(metadata, merge(defaults, current))
    return GroupVerdict(
        config=dumps(config),
        ports=ports,
        default_addresses={key: str(defaults[key]) for key in ADDRESS_KEYS if key in defaults},
        listening_members=serving if keeps_ports else [],
        secret_keys=sorted(schema.secrets()) if schema else [],
        declared_keys=sorted(schema.declared()) if schema else [],
    )


def list_ports(metadata: Metadata, config: Mapping[str, object]) -> list[int]:
    exported = flatten_table(merge(*exported_ports(metadata, config)))
    return sorted({*filter(None, map(parse_port, exported.values()))})


def list_problems(
    schema: Schema, defaults: Mapping[str, object], config: Mapping[str, object]
) -> list[Problem]:
    merged = merge(defaults, config)
    if has_web_table(merged) and WEB_KEY not in {*schema.keys(), *defaults}:
        merged = without_web_table(merged)
    return schema.check(convert_to_declared_types(merged, schema))


def find_rolled_back_version(
    host: Host, group: ServiceGroup, draft: GroupDraft, config: Mapping[str, object]
) -> int:
    """Return the version as which a configuration was tried and rolled back, or else 0."""
    history, latest = host.group_configs.list_stored(group), get_latest_config(host, group)

    def list_versions(table: Mapping[str, object]) -> list[int]:
        return [
            document.version
            for document in history
            if values_equal(read_table_or_empty(document, group), table)
        ]

    versions = list_versions(config)
    if not versions or latest.version in versions or max(versions) < draft.declared_version:
        return 0
    tried = max(versions)
    has_failed = tried > latest.version or any(item.reverted_version == tried for item in history)
    # An operator's `config revert` stores the contents of an earlier version again.
    first_use = min(list_versions(read_table_or_empty(latest, group)), default=tried)
    return tried if has_failed or first_use < tried == draft.declared_version else 0
