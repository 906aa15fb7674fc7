"""Find the hosted zone of each domain, and whether the stack may create its record."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from stead.aws.template.stack_record import Domain
from stead.targets.aws.account import Account
from steadlib.errors import UnavailableError

ADDRESS_TYPES: Final = ("A", "AAAA", "CNAME")
RECORDS_MAX: Final = "20"  # A name has fewer types of records than this.


def find_domains(
    account: Account, names: Sequence[str], recorded: Iterable[Domain]
) -> list[Domain]:
    """Return the domains. Those whose records the stack already has are not looked up."""
    own = {domain.name: domain for domain in recorded if domain.has_record}
    zones = list_public_zones(account) if set(names) - own.keys() else {}
    return [own.get(name) or look_up(account, name, zones) for name in names]


def require_record(domain: str, balancer: str) -> None:
    """Raise UnavailableError unless a record that Stead does not manage leads to the balancer."""
    from stead.hosts import visitor  # This import is slow.

    if "*" in domain or visitor.is_reserved(domain):
        return
    if visitor.resolve(domain).isdisjoint(visitor.resolve(balancer)):
        raise UnavailableError(
            domain,
            "does not point to the fleet's load balancer, and Stead does not manage its DNS record",
            next=f"point it to {balancer}; behind a CDN, set check-from-outside = false in [fleet]",
        )


def list_public_zones(account: Account) -> dict[str, str]:
    """Return the ID of each zone, by its name with a final dot."""
    return {
        zone["Name"]: zone["Id"].rpartition("/")[2]
        for zone in account.read_pages("route53", "ListHostedZones", "HostedZones")
        if not zone.get("Config", {}).get("PrivateZone")
    }


def look_up(account: Account, name: str, zones: Mapping[str, str]) -> Domain:
    matches = [zone for zone in zones if f".{name}.".endswith(f".{zone}")]
    if not matches:
        return Domain(name)
    zone = max(matches, key=len)
    labels = name.replace("*", r"\052").split(".")
    # The types of the records at the name, and at each of its parents below the zone's own name.
    depth = len(labels) - zone.count(".")
    types = [list_types(account, zones[zone], labels[start:]) for start in range(max(1, depth))]
    if depth and any("NS" in item for item in types):  # Other servers answer for this name.
        return Domain(name)
    # A record that Stead has not created may still serve the domain, and is never overwritten.
    return Domain(name, zones[zone], has_record=types[0].isdisjoint(ADDRESS_TYPES))


def list_types(account: Account, zone_id: str, labels: Sequence[str]) -> set[str]:
    name = ".".join(labels) + "."
    records = account.call(
        "route53",
        "ListResourceRecordSets",
        HostedZoneId=zone_id,
        StartRecordName=name,
        MaxItems=RECORDS_MAX,
    )["ResourceRecordSets"]
    return {row["Type"] for row in records if row["Name"] == name}
