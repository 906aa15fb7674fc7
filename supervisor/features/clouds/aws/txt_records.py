"""Manage TXT records in Route 53 for a certificate authority's DNS challenges.

All values of a name belong to one record set. A change deletes the set exactly as it was read and
creates the new set in the same batch. Route 53 therefore rejects the change if another host
modified the set first, and the change is then retried.

If no zone ID is given, the public hosted zone with the longest matching name is used.
"""

from __future__ import annotations

import asyncio
from typing import Final, Required, TypedDict

from steadlib.clouds.aws.client import Aws
from steadlib.errors import ConflictError, InputError, NotFoundError, UnavailableError
from supervisor.base import clock

# The propagation timeout. According to AWS, changes generally take less than 60 seconds.
PROPAGATION_TIMEOUT_S: Final = 120.0
# The polling interval. Route 53 allows five calls per second per account.
POLL_INTERVAL_S: Final = 2.0
# The number of attempts for a change that conflicts with concurrent changes.
MAX_ATTEMPTS: Final = 5


class RecordSet(TypedDict, total=False):
    """A Route 53 ResourceRecordSet."""

    Name: Required[str]
    Type: Required[str]
    TTL: int
    ResourceRecords: list[dict[str, str]]
    SetIdentifier: str
    Weight: int
    MultiValueAnswer: bool
    HealthCheckId: str


def build_change_batch(
    name: str, current: RecordSet | None, text: str, *, adds: bool, ttl_s: int = 0
) -> list[dict[str, object]]:
    """Build the change batch that adds or removes one TXT value.

    Return an empty list if the value to remove does not exist.
    """
    value = {"Value": f'"{text}"'}
    old_values = list(current.get("ResourceRecords", ())) if current else []
    if adds and value in old_values:
        # Rewrite an existing value anyway, because propagation can only be tracked for a change.
        return [{"Action": "UPSERT", "ResourceRecordSet": current}]
    if not adds and value not in old_values:
        return []
    new_values = (
        [*old_values, value] if adds else [record for record in old_values if record != value]
    )
    desired = {
        "Name": f"{name}.",
        "Type": "TXT",
        "TTL": current.get("TTL", ttl_s) if current else ttl_s,
        "ResourceRecords": new_values,
    }
    changes: list[dict[str, object]] = []
    if current:
        changes.append({"Action": "DELETE", "ResourceRecordSet": current})
    if new_values:
        changes.append({"Action": "CREATE", "ResourceRecordSet": desired})
    return changes


class Route53TxtRecords:
    """A client for TXT records. `zone` is a hosted zone ID, or empty to look the zone up."""

    def __init__(self, aws: Aws, zone: str) -> None:
        self._aws, self._zone = aws, zone

    async def add(self, name: str, text: str, ttl_s: int) -> None:
        """Add a TXT value, and wait until it has reached all Route 53 servers."""
        change_id = await self._apply_change(name, text, adds=True, ttl_s=ttl_s)
        deadline = clock.now() + PROPAGATION_TIMEOUT_S
        while True:
            response = await self._aws.call("route53", "GetChange", Id=change_id)
            if response["ChangeInfo"]["Status"] == "INSYNC":
                return
            if clock.now() >= deadline:
                cause = f"is not INSYNC in Route 53 after {PROPAGATION_TIMEOUT_S:g} s"
                raise UnavailableError(
                    f"record {name}", cause, next=f"aws route53 get-change --id {change_id}"
                )
            await asyncio.sleep(POLL_INTERVAL_S)

    async def remove(self, name: str, text: str) -> None:
        await self._apply_change(name, text, adds=False)

    async def _apply_change(self, name: str, text: str, *, adds: bool, ttl_s: int = 0) -> str:
        """Add or remove a value. Return the change ID, or an empty string if nothing changed."""
        zone = self._zone or await self._find_zone(name)
        current = await self._find_record_set(zone, name)
        for _ in range(MAX_ATTEMPTS):
            record_changes = build_change_batch(name, current, text, adds=adds, ttl_s=ttl_s)
            if not record_changes:
                return ""
            batch = {"Comment": "stead", "Changes": record_changes}
            try:
                response = await self._aws.call(
                    "route53", "ChangeResourceRecordSets", HostedZoneId=zone, ChangeBatch=batch
                )
            except InputError:
                # Retry only if another host has changed the record set in the meantime.
                previous = current
                current = await self._find_record_set(zone, name)
                if current == previous:
                    raise
            else:
                return str(response["ChangeInfo"]["Id"])
        raise ConflictError(
            f"record {name}", f"was changed by another client {MAX_ATTEMPTS} times in a row"
        )

    async def _find_record_set(self, zone: str, name: str) -> RecordSet | None:
        response = await self._aws.call(
            "route53",
            "ListResourceRecordSets",
            HostedZoneId=zone,
            StartRecordName=f"{name}.",
            StartRecordType="TXT",
            MaxItems="1",
        )
        return next(
            (
                record_set
                for record_set in response["ResourceRecordSets"]
                if (record_set["Name"], record_set["Type"]) == (f"{name}.", "TXT")
            ),
            None,
        )

    async def _find_zone(self, name: str) -> str:
        labels = name.split(".")
        advice = "specify the zone: stead certificate dns GROUP aws-route53:ZONE_ID"
        # For a.example.org, try "a.example.org." and then "example.org.".
        for first_label in range(len(labels) - 1):
            domain = ".".join(labels[first_label:]) + "."
            response = await self._aws.call("route53", "ListHostedZonesByName", DNSName=domain)
            zones = response["HostedZones"]
            zone_ids = [
                str(zone["Id"])
                for zone in zones
                if zone["Name"] == domain and not zone.get("Config", {}).get("PrivateZone")
            ]
            if len(zone_ids) > 1:
                raise ConflictError(
                    "Route 53",
                    f"has {len(zone_ids)} public hosted zones named {domain}",
                    next=advice,
                )
            if zone_ids:
                return zone_ids[0].rpartition("/")[2]  # Strip the prefix "/hostedzone/".
        raise NotFoundError(
            "Route 53",
            f"has no public hosted zone for {name} in this account",
            next="aws route53 list-hosted-zones",
        )
