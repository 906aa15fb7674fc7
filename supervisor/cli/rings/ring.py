"""The `stead ring status`, `members`, `records` and `depart` commands.

A ring's members replicate two kinds of records: documents, which any member can write, and facts,
which describe one member and are written only by it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

import click
from msgspec import structs

from steadlib.cli import declare
from steadlib.cli.console import format_json, show_fields, show_json, show_rows, warn
from steadlib.cli.duration import describe_duration
from steadlib.cli.options import json_option, root_option
from steadlib.sizes import format_size
from supervisor.client.sending import send
from supervisor.model.messages.ring import (
    DepartRing,
    DiscoveryStatus,
    DroppedPackets,
    GetRingStatus,
    ListMembers,
    ListRecords,
    MemberList,
    MemberRow,
    RingStatus,
)

MEMBER_COLUMNS = ("name", "member", "health", "since", "address", "because")
RECORD_COLUMNS = ("key", "version", "author", "size", "digest")
HEALTH_STATES = ("alive", "suspect", "dead", "departed")
MAX_UNREACHABLE_SHOWN = 20  # The maximum number of members that `ring status` lists as not alive.


@declare.command(
    "ring status",
    "Show this host's ring status and any problems",
    scope="host",
    synonyms="info show state health",
)
@root_option
@json_option
def ring_status(root: str | None, *, as_json: bool) -> None:
    """Show the status of this member and its ring, including any problems and their causes."""
    status = send(root, GetRingStatus())
    show_fields(status if as_json else format_ring_status(status), as_json=as_json)


def format_ring_status(status: RingStatus) -> dict[str, str | list[str]]:
    """Format the ring status for display, with a cause and a suggested fix for each problem."""
    address = (
        status.advertised
        if status.advertised == status.address
        else f"{status.advertised}, listening on {status.address}"
    )
    fields: dict[str, str | list[str]] = {
        "this member": f"{status.name} ({status.member[:8]}) at {address}",
        "ring": f"{status.ring or 'unnamed'} (id {status.ring_id})",
        "encryption": describe_encryption(status),
    }
    if status.departure_reason:
        fields["departed"] = [
            f"this host has left the ring: {status.departure_reason}",
            "to join again: stead ring join ADDRESS",
        ]
    if status.isolation_reason:
        fields["alone"] = status.isolation_reason
    fields["members"] = _describe_member_counts(status)
    if status.unreachable_members:
        fields["not alive"] = _describe_members_not_alive(status.unreachable_members)
    if status.conflicts:
        fields["conflicts"] = status.conflicts
    if status.limits:
        fields["limits"] = [
            line
            for limit in status.limits
            for line in (f"{limit.condition}: {limit.consequence}", f"  next: {limit.next}")
        ]
    if status.discovery:
        fields["discovery"] = [describe_source(source) for source in status.discovery]
    if dropped_packet_lines := _list_dropped_packets(status):
        fields["refused"] = dropped_packet_lines
    if status.health_score:
        fields["own health"] = _describe_health_score(status)
    fields["records"] = _describe_records(status)
    return fields


def _describe_member_counts(status: RingStatus) -> str:
    summary = ", ".join(
        f"{status.counts[health]} {health}"
        for health in HEALTH_STATES
        if status.counts[health] or health == "alive"
    )
    return f"{summary}, when this host left" if status.departure_reason else summary


def _describe_members_not_alive(members: Sequence[MemberRow]) -> list[str]:
    lines = [describe_unreachable_member(member) for member in members[:MAX_UNREACHABLE_SHOWN]]
    if len(members) > MAX_UNREACHABLE_SHOWN:
        lines.append(f"and {len(members) - MAX_UNREACHABLE_SHOWN} more: stead ring members")
    return lines


def _list_dropped_packets(status: RingStatus) -> list[str]:
    """Describe the packets that this host has rejected or failed to send since it started."""
    send_failures = [
        packets for packets in status.network_errors if packets.reason.startswith("send")
    ]
    return [
        line
        for packets in (*status.rejected_packets, *send_failures)
        for line in describe_dropped_packets(packets, f"in {describe_duration(status.uptime_s)}")
    ]


def _describe_health_score(status: RingStatus) -> str:
    has_failing_members = status.counts["suspect"] or status.counts["dead"]
    cause = "expected while members fail" if has_failing_members else "this host may be overloaded"
    return (
        f"{status.health_score} (0 is best): {cause}; this host's probes are failing or late, so "
        "it waits longer before suspecting other members"
    )


def _describe_records(status: RingStatus) -> str:
    records = status.records
    withdrawn = f", {records.withdrawn} withdrawn" if records.withdrawn else ""
    return (
        f"{format_count(records.documents, 'document')}, "
        f"{format_count(records.facts, 'fact')}{withdrawn}, {format_size(records.bytes)}"
    )


def format_count(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def describe_encryption(status: RingStatus) -> str:
    if not status.encrypted:
        return (
            "none: without a ring key the ring uses loopback only; next: "
            "stead ring key generate NAME"
        )
    if not status.other_keys:
        return f"key {status.key}"
    return f"key {status.key}; still decrypts with {', '.join(status.other_keys)}"


def describe_unreachable_member(member: MemberRow) -> str:
    reason_suffix = f": {member.because}" if member.because else ""
    suspicion_suffix = f"; suspected by {', '.join(member.accused_by)}" if member.accused_by else ""
    return (
        f"{member.name} ({member.member[:8]}) {member.health} for "
        f"{describe_duration(member.for_s)}{reason_suffix}{suspicion_suffix}"
    )


def describe_source(source: DiscoveryStatus) -> str:
    if source.error:
        return f"{source.source}: {source.error}"
    count = len(source.addresses)
    noun = "address" if count == 1 else "addresses"
    return f"{source.source}: {count} {noun}"


def describe_dropped_packets(packets: DroppedPackets, period: str) -> Iterator[str]:
    cause = f": {packets.cause}" if packets.cause else ""
    yield f"{packets.count} {packets.reason} {period}{cause}"
    if packets.next:
        yield f"  next: {packets.next}"


@declare.command(
    "ring members",
    "List the members of the ring",
    scope="host",
    synonyms="list ls nodes peers hosts ps",
    top_level_synonyms="members nodes peers hosts",
)
@root_option
@json_option
def ring_members(root: str | None, *, as_json: bool) -> None:
    """List the ring members known to this host, with their health."""
    rows, omitted = complete_member_list(
        send(root, ListMembers()), lambda: send(root, GetRingStatus())
    )
    if not as_json:
        rows = [
            structs.replace(
                row,
                since=f"{describe_duration(row.for_s)} ago",
                because="this member" if row.me else row.because,
            )
            for row in rows
        ]
    show_rows(rows, MEMBER_COLUMNS, as_json=as_json, empty_message="no members are known")
    if omitted:
        warn(f"{omitted} more members are not shown")


def complete_member_list(
    listing: MemberList, get_status: Callable[[], RingStatus]
) -> tuple[list[MemberRow], int]:
    """Return the members sorted by name, and the number of members that were omitted.

    If the listing was truncated, the members that are not alive are added from the ring status.
    """
    if not listing.omitted_count:
        return listing.rows, 0
    rows = {row.member: row for row in (*listing.rows, *get_status().unreachable_members)}
    omitted = len(listing.rows) + listing.omitted_count - len(rows)
    return sorted(rows.values(), key=lambda row: (row.name, row.member)), max(0, omitted)


@declare.command(
    "ring records",
    "List the records that the ring replicates",
    scope="host",
    synonyms="rumors facts data",
)
@click.argument("prefix", required=False, default="")
@root_option
@click.option("--reveal", is_flag=True, help="Show record contents, which may include secrets.")
@json_option
def ring_records(prefix: str, root: str | None, *, reveal: bool, as_json: bool) -> None:
    """List the records of the ring whose key begins with PREFIX, such as group/ or member/."""
    reply = send(root, ListRecords(prefix=prefix, reveal=reveal))
    rows = reply.rows
    columns = (*RECORD_COLUMNS, "body") if reveal else RECORD_COLUMNS
    if reveal and not as_json:
        rows = [
            row if isinstance(row.body, str) else structs.replace(row, body=format_json(row.body))
            for row in rows
        ]
    empty_text = "there are no records"
    if prefix:
        empty_text += f" that begin with {prefix}"
    show_rows(rows, columns, as_json=as_json, empty_message=empty_text)
    if reply.omitted_count:
        warn(f"{reply.omitted_count} more records are not shown; use a longer PREFIX")


@declare.command(
    "ring depart",
    "Leave the ring, or remove a permanently lost member",
    scope="host",
    affects_others=True,
    synonyms="leave kick quit forget",
)
@click.argument("member", required=False)
@root_option
@click.option("--why", metavar="TEXT", help="Reason for the departure, shown on other hosts.")
@json_option
def ring_depart(member: str | None, root: str | None, why: str | None, *, as_json: bool) -> None:
    """Remove this host, or a permanently lost MEMBER, from the ring.

    When this host leaves the ring, its services keep running. MEMBER is a name or a prefix of a
    member ID. The command does not ask for confirmation. To undo it, run `stead ring join` on the
    removed host.
    """
    reply = send(root, DepartRing(member=member or "", reason=why or ""))
    if as_json:
        show_json(reply)
