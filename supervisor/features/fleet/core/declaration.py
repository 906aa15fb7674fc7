"""The declaration of a fleet: which services run on the hosts of which roles."""

from msgspec import Struct


class DeclaredService(Struct, frozen=True, omit_defaults=True):
    spec: str  # The text of a spec file.
    roles: tuple[str, ...]


class DeclaredHost(Struct, frozen=True, omit_defaults=True):
    roles: tuple[str, ...]
    member_id: str = ""  # Empty until `stead apply` has identified the host.


class Declaration(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The part of a fleet file that has no other document in the ring."""

    services: dict[str, DeclaredService] = {}
    hosts: dict[str, DeclaredHost] = {}  # By their keys in the file.
    roles: dict[str, dict[str, object]] = {}  # The [role] tables.
    depot_url: str = ""
    depot_authority: str = ""  # The PEM certificate that hosts trust for that depot alone.
    origin_keys: tuple[str, ...] = ()  # The texts of the trusted public keys.
    users: tuple[str, ...] = ()
    config_versions: dict[str, int] = {}  # The version that the file has set, by group.
