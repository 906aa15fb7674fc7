"""The registry of cloud providers.

The prefix of an option's value selects the provider, as in `aws-target-group:web`.

To add a provider, add an entry to CLOUDS. Its key is the name of a package in
`supervisor/features/clouds/`, and also in `steadlib/clouds/` if the depot uses the provider. No
other module imports these packages. They are loaded when an option refers to the provider.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from importlib import import_module
from types import ModuleType
from typing import Final


class Feature(StrEnum):
    """A capability that a cloud provider can offer."""

    ALARMS = "alarms"  # Selected with --alarm.
    BALANCERS = "load balancers"
    CHECKS = "checks"  # The checks in packages.
    DISCOVERY = "discovery"  # Selected with --join.
    DNS = "DNS"  # Selected with `stead certificate dns`.
    EVENTS = "events"  # Selected with --notify.
    IDENTITY = "identity"  # Selected with --join-with.
    LIFECYCLE = "lifecycle"  # Selected by an option's name, such as --auto-scaling.
    LOGS = "logs"  # Selected by an option's name, such as --cloudwatch.
    PACKAGES = "packages"  # Selected by the URL scheme of a depot's package storage.
    ROLES = "roles"  # Selected by an option's name, such as --aws-role.
    SECRETS = "secrets"  # Selected with { secret = … } in a configuration.
    SNAPSHOTS = "snapshots"  # Selected by the URL scheme of --ring-snapshot.


# Maps each provider to its features, and each feature to the prefixes that select the provider.
CLOUDS: Final[dict[str, Mapping[Feature, tuple[str, ...]]]] = {
    "aws": {
        Feature.ALARMS: ("cloudwatch",),
        Feature.BALANCERS: ("aws-target-group", "aws-route53", "aws-cloud-map"),
        Feature.DISCOVERY: ("ec2",),
        Feature.DNS: ("aws-route53",),
        Feature.CHECKS: ("aws",),
        Feature.EVENTS: ("eventbridge",),
        Feature.LIFECYCLE: ("auto-scaling",),
        Feature.LOGS: ("cloudwatch",),
        Feature.IDENTITY: ("aws-sts", "aws-instance"),
        Feature.PACKAGES: ("s3",),
        Feature.ROLES: ("aws",),
        Feature.SECRETS: ("aws-sm", "aws-ssm"),
        Feature.SNAPSHOTS: ("s3",),
    },
}


def list_prefixes(feature: Feature) -> tuple[str, ...]:
    """Return the prefixes of all providers for a feature."""
    return tuple(prefix for features in CLOUDS.values() for prefix in features.get(feature, ()))


def find_cloud(feature: Feature, prefix: str) -> str:
    """Return the provider that handles a prefix, or "" if there is none."""
    for cloud, features in CLOUDS.items():
        if prefix in features.get(feature, ()):
            return cloud
    return ""


def load_cloud(parent: str, cloud: str, module_name: str) -> ModuleType:
    """Import a module from a provider's package in `supervisor.features` or `steadlib`."""
    return import_module(f"{parent}.clouds.{cloud}.{module_name}")
