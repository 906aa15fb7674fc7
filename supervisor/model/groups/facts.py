"""Encode and parse facts, the records in which a host describes itself to the ring.

    member/<id>/service/<service.group>   one service (see `encode_service_fact`)
    member/<id>/host                      the host

The host fact contains the host's template data, the number of its services, and its version.

- Only configuration values that the package exports are published.
- A fact can describe only its author, because the member ID and group are taken from its key.
- Types and limits are validated, and an invalid fact produces a descriptive error.
- The fact of an inactive member is wrapped in a table. A separate key would let the member vanish
  between two records.
- Unknown fields are ignored, because a newer version may add fields.

The keys of a fact are part of the ring's protocol. For example, "because" is a reason, "trouble" is
a failure and "knows" lists the supported features. census.py describes each value.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import fields, replace
from ipaddress import ip_address
from typing import Any, Final

from msgspec import Struct

from hart.ident import Ident
from steadlib.errors import FormatError, InputError
from steadlib.fields import Fields, shallow_dict
from steadlib.limits import (
    FACT_NAME_MAX,
    FACT_REASON_MAX,
    RING_FACT_MAX,
    RING_FACTS,
)
from steadlib.wire import decode, encode
from supervisor.base.text import shorten_line, to_serializable
from supervisor.gossip.messages import MemberHealth, MemberId, Record
from supervisor.gossip.record_types import classify_key, fact_prefix
from supervisor.model.groups import file_reports, secret_reports
from supervisor.model.groups.census import (
    ConfigReport,
    GroupMember,
    ServiceFailure,
    Sys,
    TurnReport,
    TurnStep,
    UpdateOutcome,
)
from supervisor.model.groups.exposure import Exposure
from supervisor.model.groups.web_table import WebTable
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.spec.update_policy import Policy

STATE_NAME_MAX: Final = 32  # The maximum length of a state name. Newer versions may add states.
SERVICE_FACT_PREFIX: Final = "service/"  # The prefix of a service fact's name.
INACTIVE_KEY: Final = "inactive"
HOST_FACT_NAME: Final = "host"  # The name of the host fact.
# The key prefix of a dummy member, used to check whether a fact's full key would be valid.
SAMPLE_MEMBER_PREFIX: Final = fact_prefix(bytes(16))
DURATION_MAX_S: Final = 10_000_000.0  # About four months.
# A host with Stead 0.5.0 takes a member that lacks one of these tokens for an outdated one.
SUPPORTED_FEATURES: Final = (
    *("alarms", "traffic_check", "error_counter", "large rollouts", "restores", "integrity"),
    *("lock", "certificate hosts", "snapshot 2"),
)
TIMESTAMP_MAX: Final = 1 << 36  # A Unix time in the year 4147.


class HostVersion(Struct, frozen=True):
    """The version of a host's supervisor. steadlib/about.py describes `build`."""

    version: str
    build: str = ""


# Maps the key of a fact to its source member and its encoded body.
EncodedFacts = dict[str, tuple[GroupMember, bytes]]


def encode_facts(
    members: Iterable[GroupMember],
    sys: Sys,
    cache: EncodedFacts,
    build: str = "",
    *,
    lists_all: bool = False,
) -> tuple[dict[str, bytes], dict[str, str]]:
    """Return the encoded facts by key, and any encoding errors by group.

    `cache` caches the facts from the previous call and is updated in place. `lists_all` means that
    no loaded service is missing from `members`.
    """
    facts: dict[str, bytes] = {}
    errors_by_group: dict[str, str] = {}
    previous = dict(cache)
    cache.clear()
    for member in members:
        key = f"{SERVICE_FACT_PREFIX}{member.group}"
        if key not in previous and classify_key(f"{SAMPLE_MEMBER_PREFIX}{key}") is None:
            errors_by_group[str(member.group)] = (
                "the service is not visible to other hosts: its name is too long for the ring"
            )
            continue
        cached_member, body = previous.get(key, (None, b""))
        if cached_member is not member:
            body = encode_service_fact(member)
        cache[key] = member, body
        if len(body) > RING_FACT_MAX:
            errors_by_group[str(member.group)] = (
                "the service's exports are not visible to other hosts: "
                f"its record would be {len(body)} bytes, but the limit is {RING_FACT_MAX}"
            )
            body = encode_service_fact(replace(member, exports={}))
        facts[key] = body
    host_fact = {**shallow_dict(sys), "services": len(facts), "knows": list(SUPPORTED_FEATURES)}
    if lists_all:
        host_fact["lists_all"] = True
    if build:
        host_fact["build"] = build
    facts[HOST_FACT_NAME] = encode(host_fact)
    return facts, errors_by_group


def encode_service_fact(member: GroupMember) -> bytes:
    """Encode a service fact. As in all ring records, exported dates become strings."""
    report = member.config_report
    fact = {
        "pkg": str(member.pkg),
        "sys": shallow_dict(member.sys),
        "exports": to_serializable(member.exports),
        "serving": member.serving,
        "incarnation": member.incarnation,
        "state": member.state,
        "health": member.health,
        "strategy": member.strategy,
        "took_s": member.startup_duration_s,
        "drains_s": member.drain_s,
        **_encode_optional_settings(member),
        **_encode_optional_status(member),
        **_encode_turn(member),
        **_encode_firewall(member),
        **secret_reports.to_wire(member.secret_reports),
        "config": {
            "revision": report.revision,
            "in_force": report.active_revision,
            **({"hash": report.active_hash} if report.active_hash else {}),
            "outcome": str(report.outcome),
            "because": shorten_line(report.failure_reason, FACT_REASON_MAX),
        },
    }
    return encode({INACTIVE_KEY: fact} if member.is_inactive else fact)


def _encode_optional_settings(member: GroupMember) -> dict[str, object]:
    """Return the fields about a member's updates, omitting those that have their default value."""
    values: dict[str, object] = {}
    if member.membership_epoch:
        values["life"] = member.membership_epoch
    if member.update_blocked_reason:
        values["channel"] = shorten_line(member.update_blocked_reason, FACT_REASON_MAX)
    if member.channel_head:
        values["head"] = member.channel_head
    if member.followed_channel:
        values["follows"] = member.followed_channel
    if member.failing:
        values["failing"] = True
    if member.depot_unreachable:
        values["deaf"] = True
    if member.policy is not None:
        values["update"] = member.policy.to_wire()
    return values


def _encode_optional_status(member: GroupMember) -> dict[str, object]:
    """Return the fields about a member's instance, omitting those that have their default value."""
    values: dict[str, object] = {}
    if member.state_changed_at:
        values["since"] = member.state_changed_at
    if member.instance_id:
        values["instance"] = member.instance_id
    if member.rollout_id:
        values["rollout"] = member.rollout_id
    if member.failure is not None:
        values["trouble"] = encode_failure(member.failure)
    if member.public_exports is not None:
        values["public"] = sorted(member.public_exports)
    if member.web is not None:
        values["web"] = member.web.to_wire()
    if member.binds:
        values["binds"] = list(member.binds)
    if member.missing_releases:
        values["lacks"] = [str(release) for release in member.missing_releases]
    if member.file_reports_by_name is not None:
        values["files"] = file_reports.to_wire(member.file_reports_by_name)
    return values


def _encode_turn(member: GroupMember) -> dict[str, object]:
    values: dict[str, object] = {}
    if member.turn is not None:
        values["round"] = member.turn.round
        if member.turn.step is not TurnStep.IDLE:
            values["turn"] = str(member.turn.step)
    if member.is_restarting:
        values["restarting"] = True
    if member.awaits_balancer:
        values["awaits_balancer"] = True
    if member.accepted_term is not None:
        values["accepted_term"] = member.accepted_term
    if member.awaits_data:
        values["awaits_data"] = True
    if member.lacks_data:
        values["lacks_data"] = True
    if member.served_earlier:
        values["served"] = True
    if member.has_tunnel_address is not None:
        values["in_tunnel"] = member.has_tunnel_address
    return values


def _encode_firewall(member: GroupMember) -> dict[str, object]:
    values: dict[str, object] = {}
    if member.receives_routes:
        values["routes"] = True
    if member.exposure is not None:
        values["closed"] = member.exposure.to_wire()
    return values


def encode_failure(failure: ServiceFailure) -> dict[str, object]:
    values: dict[str, object] = {
        "because": shorten_line(failure.reason, FACT_REASON_MAX),
        "since": failure.since,
    }
    if failure.last_change:
        values["changed"] = shorten_line(failure.last_change, FACT_REASON_MAX)
        values["changed_at"] = failure.changed_at
    values["oom"] = failure.out_of_memory
    return values


def parse_author(key: str) -> MemberId | None:
    """Return the member ID in the key of a service fact, or None for any other key."""
    key_info = classify_key(key)
    if (
        key_info is None
        or key_info.member is None
        or not key_info.record_type.is_fact
        or not key.startswith(fact_prefix(key_info.member) + SERVICE_FACT_PREFIX)
    ):
        return None
    return key_info.member


def parse_service_fact(record: Record, presence: MemberHealth = MemberHealth.ALIVE) -> GroupMember:
    """Parse a service fact. Raise FormatError or LimitError if it is invalid."""
    owner = parse_author(record.key)
    if owner is None or record.body is None:
        raise FormatError(record.key, "is not a service record")
    fact = Fields(decode(record.body, thing=record.key, limit=RING_FACT_MAX), record.key)
    if is_inactive := INACTIVE_KEY in fact:
        fact = fact.subtable(INACTIVE_KEY)
    report = fact.subtable("config")
    outcome = _read_short_text(report, "outcome")
    if outcome not in set(UpdateOutcome):  # A newer version may report other outcomes.
        outcome = UpdateOutcome.PENDING
    return GroupMember(
        group=ServiceGroup.parse(record.key.rpartition("/")[2]),  # The key ends with the group.
        pkg=Ident.parse_full(fact.text("pkg", "", most=4 * FACT_NAME_MAX)),
        sys=_parse_sys(fact.subtable("sys"), owner.hex()),
        exports=_parse_exports(fact),
        serving=fact.flag("serving"),
        incarnation=fact.integer("incarnation"),
        host_health=presence,
        state=_read_short_text(fact, "state"),
        health=_read_short_text(fact, "health"),
        strategy=_read_short_text(fact, "strategy"),
        startup_duration_s=fact.seconds("took_s", 0.0, maximum=DURATION_MAX_S),
        drain_s=fact.seconds("drains_s", 0.0, maximum=DURATION_MAX_S),
        membership_epoch=fact.integer("life", 0),
        update_blocked_reason=fact.text("channel", "", most=FACT_REASON_MAX),
        channel_head=_parse_release(fact.text("head", "", most=4 * FACT_NAME_MAX)),
        followed_channel=fact.text("follows", "", most=FACT_NAME_MAX),
        failing=fact.table.get("failing") is True,
        depot_unreachable=fact.table.get("deaf") is True,
        policy=_parse_policy(fact.table.get("update"), record.key),
        state_changed_at=fact.integer("since", 0, maximum=TIMESTAMP_MAX),
        instance_id=fact.integer("instance", 0),
        rollout_id=_read_short_text(fact, "rollout"),
        failure=parse_failure(fact.table, record.key),
        public_exports=frozenset(fact.texts("public")) if "public" in fact else None,
        web=_parse_web(fact.table.get("web"), record.key),
        binds=tuple(fact.texts("binds", [])),
        receives_routes=fact.table.get("routes") is True,
        exposure=_parse_exposure(fact.table.get("closed"), record.key),
        missing_releases=tuple(map(Ident.parse_full, fact.texts("lacks", []))),
        file_reports_by_name=file_reports.from_wire(fact.table.get("files")),
        secret_reports=secret_reports.from_wire(fact.table),
        turn=_parse_turn(fact),
        awaits_balancer=fact.table.get("awaits_balancer") is True,
        accepted_term=fact.integer("accepted_term", None),
        awaits_data=fact.table.get("awaits_data") is True,
        lacks_data=fact.table.get("lacks_data") is True,
        served_earlier=fact.table.get("served") is True,
        has_tunnel_address=fact.table["in_tunnel"] is True if "in_tunnel" in fact.table else None,
        is_inactive=is_inactive,
        is_restarting=fact.table.get("restarting") is True,
        config_report=ConfigReport(
            revision=report.integer("revision"),
            active_revision=report.integer("in_force"),
            active_hash=report.text("hash", "", most=FACT_REASON_MAX),
            outcome=UpdateOutcome(outcome),
            failure_reason=report.text("because", "", most=FACT_REASON_MAX),
        ),
    )


def parse_failure(value: object, subject: str) -> ServiceFailure | None:
    """Parse the `trouble` entry of a map, or return None if there is none.

    Raise FormatError or LimitError if it is invalid.
    """
    fact = Fields(value, subject)
    if "trouble" not in fact.table:
        return None
    failure = fact.subtable("trouble")
    return ServiceFailure(
        reason=failure.text("because", "", most=FACT_REASON_MAX),
        out_of_memory=failure.table.get("oom") is True,
        since=failure.integer("since", maximum=TIMESTAMP_MAX),
        last_change=failure.text("changed", "", most=FACT_REASON_MAX),
        changed_at=failure.integer("changed_at", 0, maximum=TIMESTAMP_MAX),
    )


def _parse_turn(fact: Fields) -> TurnReport | None:
    """Parse a member's turn. A step from a newer version counts as a turn in progress."""
    if "round" not in fact:
        return None
    step = _read_short_text(fact, "turn") or TurnStep.IDLE
    return TurnReport(
        fact.integer("round"), TurnStep(step) if step in set(TurnStep) else TurnStep.ACTIVE
    )


def _parse_release(text: str) -> str:
    """Return the release ident, or "" if invalid, so that later code needs no check."""
    try:
        return str(Ident.parse_full(text)) if text else ""
    except InputError:
        return ""


def _parse_policy(value: object, subject: str) -> Policy | None:
    """Parse a policy. Return None if it is unknown, so the member stays readable."""
    try:
        return Policy.from_wire(value, subject) if value is not None else None
    except InputError:
        return None


def _parse_web(value: object, subject: str) -> WebTable | None:
    """Parse a member's routes, or return None if they are invalid.

    Routes written by a newer version must not make the whole member unreadable.
    """
    try:
        return WebTable.from_wire(value, subject) if value is not None else None
    except InputError:
        return None


def _parse_exposure(value: object, subject: str) -> Exposure | None:
    """Parse a member's closed ports. Return None if they are invalid, so it stays readable."""
    try:
        return Exposure.from_wire(value, subject) if value is not None else None
    except InputError:
        return None


def read_service_count(record: Record) -> int:
    """Return the service count in a host fact, or raise FormatError or LimitError."""
    fact = Fields(decode(record.body or b"", thing=record.key, limit=RING_FACT_MAX), record.key)
    return fact.integer("services", maximum=RING_FACTS)


def has_no_other_services(record: Record | None, count: int) -> bool:
    """Return whether a host fact confirms that the host has loaded only `count` services."""
    if record is None:
        return False
    try:
        fact = Fields(decode(record.body or b"", thing=record.key, limit=RING_FACT_MAX), record.key)
    except InputError:
        return False
    return fact.table.get("lists_all") is True and fact.table.get("services") == count


def read_version(record: Record) -> HostVersion:
    """Return the version in a host fact, or raise FormatError or LimitError."""
    fact = Fields(decode(record.body or b"", thing=record.key, limit=RING_FACT_MAX), record.key)
    return HostVersion(
        fact.text("version", "", most=FACT_NAME_MAX),
        fact.text("build", "", most=FACT_NAME_MAX),
    )


def read_host(record: Record) -> Sys:
    """Return the template data in a host fact, or raise FormatError or LimitError."""
    key_info = classify_key(record.key)
    assert key_info is not None, record.key
    assert key_info.member is not None, record.key
    fact = Fields(decode(record.body or b"", thing=record.key, limit=RING_FACT_MAX), record.key)
    return _parse_sys(fact, key_info.member.hex())


def _parse_sys(fact: Fields, member_id: str) -> Sys:
    """Parse a host's template data. The member ID comes from the fact's key, not from its body."""
    values: dict[str, Any] = {}
    for field in fields(Sys):
        if field.name.endswith("_port"):
            values[field.name] = fact.integer(field.name, maximum=65535)
        elif field.name == "permanent":
            values[field.name] = fact.flag(field.name)
        else:
            values[field.name] = fact.text(field.name, "", most=FACT_NAME_MAX)
        if (field.name == "ip" or field.name.endswith("_ip")) and values[field.name]:
            try:
                ip_address(values[field.name])
            except ValueError:
                raise FormatError(fact.subject, f"{field.name} is not an IP address") from None
    values["member_id"] = member_id
    return Sys(**values)


def _read_short_text(fact: Fields, key: str) -> str:
    return fact.text(key, "", most=STATE_NAME_MAX)


def _parse_exports(fact: Fields) -> dict[str, Any]:
    value = fact.table.get("exports")
    if (
        not isinstance(value, dict)
        or not all(isinstance(name, str) and len(name) <= FACT_NAME_MAX for name in value)
        or not _is_config_value(value)
    ):
        raise fact.build_type_error("exports", "a table of values by name")
    return value


def _is_config_value(value: Any) -> bool:
    """Return whether a value contains only types that are valid in a configuration.

    The recursion is bounded because the decoder has already limited the depth.
    """
    if isinstance(value, Mapping):
        return all(isinstance(name, str) and _is_config_value(item) for name, item in value.items())
    if isinstance(value, list):
        return all(_is_config_value(item) for item in value)
    return isinstance(value, (str, bool, int, float))
