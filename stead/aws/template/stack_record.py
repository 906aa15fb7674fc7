"""The part of a fleet file that determines the stacks of `stead apply`.

The stack of the hosts records these settings in its template. The command changes the stack only if
they differ, so neither a release nor another version of Stead does.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final

import msgspec
from msgspec import Struct

from stead.files.aws_roles import AwsRole

FORMAT: Final = 1
BUNDLE_PREFIX: Final = "bundles"
SETTINGS_TAG: Final = "stead-settings"  # An instance's tag with the result of `digest_instances`.
VOLUME_MARK: Final = "+volume"  # That result ends with this if the instance has a volume.
USER_TAG: Final = "stead-user"  # An instance's tag with the user of its image who may use sudo.


class Domain(Struct, frozen=True):
    name: str
    zone_id: str = ""  # The account's public hosted zone for the name, if it has one.
    has_record: bool = False  # Whether the stack points the name at its load balancer.


class Target(Struct, frozen=True, kw_only=True):
    """The service to which the load balancer forwards all requests."""

    service: str
    port: int
    roles: tuple[str, ...]

    @property
    def logical_id(self) -> str:
        """The ID of its target group in the template."""
        return f"Targets{self.port}"


class StackSettings(Struct, frozen=True, kw_only=True, omit_defaults=True):
    ring: str
    roles: tuple[AwsRole, ...]
    arch: str
    image: str
    zones: int
    nat_gateways: int
    generation: int
    has_depot: bool
    links: tuple[tuple[str, str], ...]  # The hosts of each first role may connect to the second.
    target: Target | None = None  # It is then omitted, because a template must not contain null.
    # While the target's port changes, this has a target group too, but gets no requests yet. The
    # exception is a new HTTPS listener (`is_https_next`), which has no visitors to lose.
    next_target: Target | None = None
    is_https_next: bool = False
    domains: tuple[Domain, ...]
    has_certificate: bool
    # The paths of PostgreSQL's log archives among the backups in the fleet's bucket.
    log_archives: tuple[str, ...] = ()

    @property
    def targets(self) -> list[Target]:
        return [target for target in (self.target, self.next_target) if target is not None]

    def digest_instances(self, role: AwsRole) -> str:
        """Return a digest of the settings that an instance keeps for as long as it runs."""
        values = [role.instance_type, role.numbers.get("disk_gib"), self.image, self.generation]
        digest = sha256(msgspec.json.encode(values)).hexdigest()[:12]
        return digest + (VOLUME_MARK if role.volume_gib else "")


class Bundle(Struct, frozen=True):
    """The archive of Stead that new instances install."""

    release: str
    sha256: str

    @property
    def key(self) -> str:
        return f"{BUNDLE_PREFIX}/{self.sha256}.tar.gz"


class StackRecord(Struct, frozen=True, kw_only=True):
    """Everything from which the stack's template is built."""

    format: int = FORMAT
    settings: StackSettings
    bundle: Bundle
    depot_image: str  # An AMI ID. Following the latest image would replace the depot unasked.


def name_hosts_stack(ring: str) -> str:
    return f"stead-hosts-{ring}"


def name_data_stack(ring: str) -> str:
    return f"stead-data-{ring}"


def name_login_document(ring: str) -> str:
    return f"stead-plan-{ring}"


def name_key_parameter(ring: str, *, is_external: bool = False) -> str:
    """Return the parameter with the backup key, outside the path that the instances can read.

    Backups outside the fleet's bucket have their own key, which outlives a purge as they do.
    """
    return f"/stead-backups/{ring}/{'external-key' if is_external else 'key'}"
