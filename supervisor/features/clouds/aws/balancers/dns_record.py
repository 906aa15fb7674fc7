"""Use Route 53 as a load balancer, with one weighted or multivalue record per host.

    aws-route53:ZONE_ID/www.example.org,weight=10

A record's set identifier contains the host's address, so hosts never modify each other's records.

A record counts as in service once it has propagated to all Route 53 servers. It counts as drained
once its deletion has propagated and its TTL has expired. Until then, resolvers may still send
clients to this host.

A deletion uses the record exactly as Route 53 lists it, so it works even if the load balancer's
options have changed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from ipaddress import ip_address
from typing import Final

from steadlib.cli.duration import describe_duration
from steadlib.clouds.aws.client import Aws, CallTarget
from steadlib.errors import NotFoundError
from supervisor.base import clock
from supervisor.features.clouds.aws.balancers.own_address import get_host_address
from supervisor.features.clouds.aws.txt_records import RecordSet
from supervisor.model.cloud import TargetStore
from supervisor.model.lifecycle.registration import TargetReading, TargetState
from supervisor.model.spec.load_balancer import LoadBalancer

DEFAULT_TTL_S: Final = 30


def build_record(name: str, address: str, balancer: LoadBalancer) -> RecordSet:
    """Build the record set for this host."""
    weight = balancer.option("weight")
    health_check_id = balancer.option("health-check")
    record: RecordSet = {
        "Name": f"{unescape_name(name).rstrip('.').lower()}.",
        "Type": "AAAA" if ip_address(address).version == 6 else "A",
        "SetIdentifier": f"stead {address}",
        "TTL": int(balancer.option("ttl") or DEFAULT_TTL_S),
        "ResourceRecords": [{"Value": address}],
    }
    if weight:
        record["Weight"] = int(weight)
    else:
        record["MultiValueAnswer"] = True
    if health_check_id:
        record["HealthCheckId"] = health_check_id
    return record


def unescape_name(name: str) -> str:
    """Decode the octal escapes in a domain name returned by Route 53.

    Route 53 escapes all characters except letters, digits, `-` and `_`. For example, `*` is
    returned as `\\052`.
    """
    return re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), name)


def records_match(one: Mapping[str, object], other: Mapping[str, object]) -> bool:
    """Return whether two records agree in their TTL, routing, values and health check."""
    keys = {"TTL", "Weight", "MultiValueAnswer", "ResourceRecords", "HealthCheckId"}
    return all(one.get(key) == other.get(key) for key in keys)


class DnsRecordEntry:
    """One host's record under one DNS name.

    `target_store` persists the registered address. Create a new object for each registration and
    each drain.
    """

    def __init__(self, aws: Aws, balancer: LoadBalancer, target_store: TargetStore) -> None:
        self._aws = aws
        self._balancer = balancer
        self._target_store = target_store
        self._zone, _, self._name = balancer.name.partition("/")
        self._call_target = CallTarget(role=balancer.option("role"))
        self._address = balancer.option("address")
        self._change_id = ""  # The ID of the last change, until it has propagated to all servers.
        self._ttl_s = 0.0  # The TTL of the deleted record.
        # The time at which the deleted record expires from resolver caches.
        self._cached_until = 0.0

    def __str__(self) -> str:
        return f"{self._address or 'this host'} in DNS name {self._name}"

    async def read_target(self, *, age_s: float = 0.0) -> TargetReading:
        """Return the state of the record. `age_s` is unused, because nothing is cached.

        A record with outdated settings counts as absent, so that it is written again.
        """
        desired = await self._build_desired_record()
        existing = await self._find_record(desired)
        is_pending = bool(self._change_id) and await self._is_pending()
        if existing is not None:
            if not records_match(existing, desired):
                return TargetReading(TargetState.ABSENT)
            if is_pending:
                return TargetReading(TargetState.INITIAL, "the DNS record is still propagating")
            return TargetReading(TargetState.HEALTHY)
        if is_pending:
            return TargetReading(
                TargetState.DRAINING, "the removal of the DNS record is still propagating"
            )
        if self._cached_until > clock.now():
            return TargetReading(
                TargetState.DRAINING,
                "DNS resolvers may cache the record for another "
                f"{describe_duration(round(self._cached_until - clock.now()))}",
            )
        return TargetReading(TargetState.ABSENT)

    async def add(self) -> None:
        desired = await self._build_desired_record()
        previous_address = self._target_store.get()
        # The host's address has changed.
        if previous_address and previous_address != self._address:
            await self._delete(previous_address)
        # Save the address first, because a record for an unsaved address could not be removed
        # later.
        self._target_store.set(self._address)
        await self._send("UPSERT", desired)

    async def remove(self) -> None:
        await self._build_desired_record()  # This looks up the host's address.
        self._address = self._target_store.get() or self._address
        await self._delete(self._address)
        self._target_store.set("")

    async def _build_desired_record(self) -> RecordSet:
        self._address = self._address or await get_host_address(
            self._aws, ipv6=self._balancer.option("type") == "AAAA"
        )
        return build_record(self._name, self._address, self._balancer)

    async def _delete(self, address: str) -> None:
        existing = await self._find_record(build_record(self._name, address, self._balancer))
        if existing is not None:
            await self._send("DELETE", existing)
            self._ttl_s = float(existing.get("TTL", 0))

    async def _find_record(self, desired: RecordSet) -> RecordSet | None:
        """Return the existing record with the same name, type and set identifier, or None.

        The listing starts with all records of that name, but the order of their identifiers is
        undocumented, so all of them must be scanned.
        """
        start = {"StartRecordName": desired["Name"], "StartRecordType": desired["Type"]}
        with self._translate_missing_zone():
            async for page in self._aws.iter_pages(
                "route53",
                "ListResourceRecordSets",
                at=self._call_target,
                HostedZoneId=self._zone,
                **start,
            ):
                for record in page["ResourceRecordSets"]:
                    has_same_name = unescape_name(record["Name"]) == desired["Name"]
                    if not has_same_name or record["Type"] != desired["Type"]:
                        return None
                    if record.get("SetIdentifier") == desired["SetIdentifier"]:
                        existing: RecordSet = record
                        return existing
        return None

    async def _send(self, action: str, record: RecordSet) -> None:
        batch = {"Comment": "stead", "Changes": [{"Action": action, "ResourceRecordSet": record}]}
        with self._translate_missing_zone():
            response = await self._aws.call(
                "route53",
                "ChangeResourceRecordSets",
                at=self._call_target,
                HostedZoneId=self._zone,
                ChangeBatch=batch,
            )
        self._change_id = response["ChangeInfo"]["Id"]

    async def _is_pending(self) -> bool:
        response = await self._aws.call(
            "route53", "GetChange", at=self._call_target, Id=self._change_id
        )
        if response["ChangeInfo"]["Status"] != "INSYNC":
            return True
        self._change_id = ""
        self._cached_until = clock.now() + self._ttl_s
        return False

    @contextmanager
    def _translate_missing_zone(self) -> Iterator[None]:
        """Translate a NoSuchHostedZone error into an error that names the zone."""
        try:
            yield
        except NotFoundError as error:
            if error.data.get("code") != "NoSuchHostedZone":
                raise
            raise NotFoundError(
                f"hosted zone {self._zone}",
                "does not exist in this account",
                next="aws route53 list-hosted-zones",
            ) from None
