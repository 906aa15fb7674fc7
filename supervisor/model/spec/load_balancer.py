"""Parse a service's load balancers, which have the form `KIND:NAME[,KEY=VALUE]…`.

    aws-target-group:web,port=http,drain=30

The same syntax is used on the command line, in spec files and in status output. Each cloud provider
defines its kinds in its `balancer_kinds.py`, and balancers/load_balancer.py implements their
behavior.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Final

from msgspec import Struct

from steadlib.clouds.registry import Feature, find_cloud, list_prefixes, load_cloud
from steadlib.errors import FormatError
from steadlib.limits import DRAIN_MAX_S

# The numeric options and their maximum values.
NUMERIC_OPTION_LIMITS: Final[Mapping[str, float]] = {
    "drain": DRAIN_MAX_S,
    "weight": 255,
    "ttl": DRAIN_MAX_S,
}
DNS_RECORD_TYPES: Final = ("A", "AAAA")


class BalancerKind(Struct, frozen=True, kw_only=True):
    """A kind of load balancer, with its options, an example and its default drain time.

    `option_keys` holds the valid option keys, and `name_pattern` matches the valid load balancer
    names. If this kind identifies targets by instance ID instead of by address, those IDs start
    with `instance_id_prefix`. `lists_all_targets` is true if one API call returns all targets.
    """

    option_keys: frozenset[str]
    example: str
    drain_s: float
    name_pattern: re.Pattern[str] = re.compile(r".+")
    instance_id_prefix: str = ""
    lists_all_targets: bool = False


def get_balancer_kind(kind_name: str) -> BalancerKind | None:
    """Return the kind with this name, or None if no provider defines it."""
    if not (cloud := find_cloud(Feature.BALANCERS, kind_name)):
        return None
    kinds: Mapping[str, BalancerKind] = load_cloud(
        "supervisor.features", cloud, "balancer_kinds"
    ).KINDS
    return kinds[kind_name]


@dataclass(frozen=True, slots=True, order=True)
class LoadBalancer:
    """A reference to a load balancer. `options` holds sorted (key, value) pairs."""

    kind: str
    name: str
    options: tuple[tuple[str, str], ...] = ()

    @classmethod
    def parse(cls, text: str) -> LoadBalancer:
        """Parse `KIND:NAME[,KEY=VALUE]…`. Raise FormatError if it is invalid."""
        subject = f"load balancer {text!r}"
        head, *option_texts = text.split(",")
        kind_name, _, name = head.partition(":")
        if (kind := get_balancer_kind(kind_name)) is None:
            kind_names = list_prefixes(Feature.BALANCERS)
            first_kind = get_balancer_kind(kind_names[0])
            example = first_kind.example if first_kind is not None else ""
            raise FormatError(
                subject,
                f"unknown load balancer type {kind_name!r}",
                next=f"use one of {', '.join(kind_names)}; for example {example}",
            )
        has_invalid_chars = any(char.isspace() or not char.isprintable() for char in text)
        if has_invalid_chars or not kind.name_pattern.fullmatch(name):
            raise FormatError(
                subject, "is not KIND:NAME,KEY=VALUE", next=f"for example {kind.example}"
            )
        options: dict[str, str] = {}
        for option in option_texts:
            key, _, value = option.partition("=")
            if key not in kind.option_keys:
                raise FormatError(
                    subject,
                    f"unknown key {key!r} for {kind_name}",
                    next=f"use one of {', '.join(sorted(kind.option_keys))}",
                )
            if not value or key in options:
                raise FormatError(subject, f"{key} needs one value", next=f"{key}=VALUE")
            if expected := _check_option(kind, key, value):
                raise FormatError(subject, f"{key} {value!r} is not {expected}")
            options[key] = value
        return cls(kind_name, name, tuple(sorted(options.items())))

    def __str__(self) -> str:
        return ",".join(
            [f"{self.kind}:{self.name}", *(f"{key}={value}" for key, value in self.options)]
        )

    def option(self, key: str) -> str:
        """Return the value of an option, or "" if it is not set."""
        return dict(self.options).get(key, "")

    @property
    def without_service_options(self) -> LoadBalancer:
        """The load balancer without its service-specific options."""
        return LoadBalancer(
            self.kind,
            self.name,
            tuple((key, value) for key, value in self.options if key in ("region", "role")),
        )

    @property
    def drain_s(self) -> float:
        """The maximum time to wait for the load balancer to drain the service."""
        return float(self.option("drain") or self._kind.drain_s)

    @property
    def lists_all_targets(self) -> bool:
        """Whether a single call returns all of the load balancer's targets."""
        return self._kind.lists_all_targets

    @property
    def _kind(self) -> BalancerKind:
        kind = get_balancer_kind(self.kind)
        assert kind is not None, "parse has checked it"
        return kind


def _check_option(kind: BalancerKind, key: str, value: str) -> str:
    """Return "" if an option is valid, or else a description of the expected value."""
    if key in NUMERIC_OPTION_LIMITS:
        try:
            number = float(value)
        except ValueError:
            return "a number"
        maximum = NUMERIC_OPTION_LIMITS[key]
        allows_fraction = key == "drain"
        if 0 <= number <= maximum and (allows_fraction or value.isdecimal()):
            return ""
        return f"a number from 0 to {maximum:g}"
    if key == "port" and value.isdecimal():
        return "" if 0 < int(value) <= 65535 else "a port from 1 to 65535"
    if key == "type":
        return "" if value in DNS_RECORD_TYPES else f"one of {', '.join(DNS_RECORD_TYPES)}"
    if key == "address" and not (
        kind.instance_id_prefix and value.startswith(kind.instance_id_prefix)
    ):
        try:
            ip_address(value)
        except ValueError:
            return "an IP address"
    return ""


def strip_balancer_options(text: str) -> str:
    """Return the load balancer's identifier without any per-service options.

    Return an empty string if this version of Stead does not recognize the load balancer.
    """
    try:
        return str(LoadBalancer.parse(text).without_service_options)
    except FormatError:
        return ""
