"""Decide which EC2 instances to contact as possible ring members, and record why.

An instance is accepted if it is running or pending, is not this host, and has an address of the
requested kind. It must still prove its membership with the ring key.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from ipaddress import ip_address
from typing import Any, Final

from steadlib.limits import DISCOVERY_PEERS_MAX
from supervisor.features.clouds.aws.join.core.selector import AddressKind, Selector
from supervisor.gossip.discovery.source import Candidate

ACCEPTED_STATES: Final = {"running": "it is running", "pending": "it is starting"}
NO_ADDRESS_REASONS: Final = {
    AddressKind.PRIVATE: "it has no private address",
    AddressKind.PUBLIC: "it has no public IPv4 address; use address=private, or assign an address",
    AddressKind.IPV6: "it has no IPv6 address; use address=private, or assign an address",
}


def choose_candidates(
    instances: Iterable[Mapping[str, Any]], selector: Selector, own_id: str
) -> tuple[Candidate, ...]:
    """Return a candidate for each instance from DescribeInstances, sorted by instance ID.

    `own_id` is this host's instance ID, or an empty string if this host is not an EC2 instance.
    """
    candidates: list[Candidate] = []
    free_slots = DISCOVERY_PEERS_MAX
    for instance in sorted(instances, key=lambda item: str(item.get("InstanceId", ""))):
        candidate = evaluate_instance(instance, selector, own_id)
        if candidate.accepted and not free_slots:
            candidate = candidate._replace(
                accepted=False, reason=f"only the first {DISCOVERY_PEERS_MAX} are tried"
            )
        if candidate.accepted:
            free_slots -= 1
        candidates.append(candidate)
    return tuple(candidates)


def evaluate_instance(instance: Mapping[str, Any], selector: Selector, own_id: str) -> Candidate:
    """Decide whether to contact an instance, and return it as a candidate with the reason."""
    instance_id = str(instance.get("InstanceId", ""))
    name = next(
        (str(tag.get("Value")) for tag in instance.get("Tags", ()) if tag.get("Key") == "Name"), ""
    )
    host = get_address(instance, selector.address)
    candidate = Candidate(
        f"{instance_id} {name}".strip(),
        (host, selector.port) if host else None,
        accepted=False,
        reason="",
    )
    state = str(instance.get("State", {}).get("Name", ""))
    if instance_id == own_id:
        return candidate._replace(reason="it is this host")
    if state not in ACCEPTED_STATES:
        return candidate._replace(reason=f"it is {state or 'in an unknown state'}")
    if not host:
        return candidate._replace(reason=NO_ADDRESS_REASONS[selector.address])
    return candidate._replace(accepted=True, reason=ACCEPTED_STATES[state])


def get_address(instance: Mapping[str, Any], kind: AddressKind) -> str:
    """Return the instance's address of this kind in canonical form, or an empty string."""
    ipv6 = _find_ipv6_address(instance)
    addresses_by_kind = {
        AddressKind.PRIVATE: instance.get("PrivateIpAddress") or ipv6,
        AddressKind.PUBLIC: instance.get("PublicIpAddress"),
        AddressKind.IPV6: ipv6,
    }
    address = addresses_by_kind[kind]
    try:
        return str(ip_address(address or ""))
    except ValueError:
        return ""


def _find_ipv6_address(instance: Mapping[str, Any]) -> str:
    """Return the IPv6 address of the first network interface that has one."""
    interfaces = sorted(
        instance.get("NetworkInterfaces", ()),
        key=lambda interface: interface.get("Attachment", {}).get("DeviceIndex", 0),
    )
    addresses = [
        address.get("Ipv6Address")
        for interface in interfaces
        for address in interface.get("Ipv6Addresses", ())
    ]
    first_address = addresses[0] if addresses else None
    return str(instance.get("Ipv6Address") or first_address or "")
