"""Define the certificate and the DNS records of a fleet's domains.

`fleet` has the template's options. Its `own_stack` is set if `stead apply` manages the stack, and
is None for `stead aws template`.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256
from typing import Final

from stead.aws.template.elements import Resource, attribute, resource
from stead.aws.template.options import Fleet, build_tags
from stead.aws.template.stack_record import Domain

COMMON_NAME_MAX: Final = 64


def build_domain_resources(fleet: Fleet) -> dict[str, Resource]:
    if (settings := fleet.own_stack) is None:
        return {}
    resources = {
        name_record(domain.name): build_record(domain)
        for domain in settings.domains
        if domain.has_record
    }
    if settings.has_certificate:
        resources["Certificate"] = build_certificate(fleet, settings.domains)
    return resources


def name_record(domain: str) -> str:
    letters = "".join(word.capitalize() for word in domain.split(".") if word.isalnum())
    return f"Record{letters[:100]}{sha256(domain.encode()).hexdigest()[:6]}"


def build_record(domain: Domain) -> Resource:
    balancer = {
        "DNSName": attribute("DNSName", "Balancer"),
        "HostedZoneId": attribute("CanonicalHostedZoneID", "Balancer"),
    }
    return resource(
        "Route53::RecordSet",
        {"HostedZoneId": domain.zone_id, "Name": domain.name, "Type": "A", "AliasTarget": balancer},
    )


def build_certificate(fleet: Fleet, domains: Sequence[Domain]) -> Resource:
    """Return a certificate that CloudFormation validates in the zones that the account has."""
    names = [domain.name for domain in domains]
    # `*.example.org` has the same validation record as `example.org`, which is written only once.
    zones = {
        domain.name: domain.zone_id
        for domain in domains
        if domain.zone_id and not (domain.name.startswith("*.") and domain.name[2:] in names)
    }
    # The first name is the common name. CloudFormation writes no record unless that one has a zone.
    first, *others = sorted(
        names, key=lambda name: (len(name) > COMMON_NAME_MAX, name not in zones, len(name), name)
    )
    properties: dict[str, object] = {
        "DomainName": first,
        "ValidationMethod": "DNS",
        "Tags": build_tags(fleet, "domains"),
    }
    if others:
        properties["SubjectAlternativeNames"] = others
    if zones:
        properties["DomainValidationOptions"] = [
            {"DomainName": name, "HostedZoneId": zone_id} for name, zone_id in zones.items()
        ]
    return resource("CertificateManager::Certificate", properties)
