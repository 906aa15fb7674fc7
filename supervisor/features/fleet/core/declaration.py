"""The declaration of a fleet: which services run on the hosts of which roles."""

from collections.abc import Iterable
from functools import lru_cache

from msgspec import Struct

from hart.ident import Ident
from steadlib.limits import SERVICES_MAX
from supervisor.features.fleet.core.needs import PackageNeeds
from supervisor.model.spec.spec import ServiceSpec


@lru_cache(maxsize=2 * SERVICES_MAX)
def parse_spec(text: str) -> ServiceSpec:
    return ServiceSpec.parse(text, thing="a declared service")


class DeclaredService(Struct, frozen=True, omit_defaults=True):
    spec: str  # The text of a spec file.
    roles: tuple[str, ...]

    def parse(self) -> ServiceSpec:
        return parse_spec(self.spec)


class DeclaredHost(Struct, frozen=True, omit_defaults=True):
    roles: tuple[str, ...]
    member_id: str = ""  # Empty until `stead apply` has identified the host.


class DeclaredElectors(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The hosts that should vote on a group's leader. core/electors.py has the rules."""

    roles: tuple[str, ...]
    members: tuple[str, ...]  # Member IDs.
    are_instances: bool = False  # Whether they were chosen among AWS instances, and are not listed.
    base_version: int = 0  # The version of the electorate to which the file was applied, if any.


class ConfigScope(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The keys of a group's configuration that the file owns."""

    # Whether the file has a [config] table for the group, or None if an older Stead has applied it.
    has_table: bool | None = False
    kept: tuple[tuple[str, ...], ...] = ()  # The paths of the keys in [keep].
    secret_keys: tuple[str, ...] = ()
    implied_keys: tuple[tuple[str, ...], ...] = ()  # The paths of the keys that Stead derives.


class DeclaredSite(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What the hosts need to know about a site. Its routes are in its configuration."""

    domains: tuple[str, ...] = ()  # These need certificates.
    checks_home_page: bool = True
    is_restricted: bool = False  # Whether the proxy must have its rules before it gets requests.


class ServiceChoices(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What `stead apply` has chosen for a service. Its data may depend on that, so it stays.

    Attributes:
        is_provided: Whether the service has had generated logins and secrets from its first start.
        logins: Its user and database by bind, as they are unless the file names others.
        secrets: The names of its generated secrets, by configuration key.
        port: The port that replaces its default one, or 0.
    """

    is_provided: bool = False
    logins: dict[str, tuple[str, str]] = {}
    secrets: dict[str, str] = {}
    port: int = 0


class Build(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A release that `stead apply` has built from a plan. Only the command reads these records."""

    sources: str  # The hash of the sources.
    release: str
    keys: tuple[str, ...]  # The names of the keys that have signed it and its dependencies.
    local_hash: str = ""  # The hash of the inputs that may differ between clones of one commit.


class Protection(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How a fleet is protected from its network."""

    is_default: bool = False  # Whether the fleet is isolated unless its file says otherwise.
    isolate: bool = False  # Whether services are isolated by default, and the depot is closed.
    private_network: bool = False  # Whether traffic between hosts must take the tunnel.


class DeclaredData(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What the file says about a service's data. core/data_states.py has the rules."""

    is_disposable: bool = False
    is_separate: bool = False
    source: str = ""  # The removed service whose data it takes over.
    upgrade_to: int = 0  # The major version of PostgreSQL to which its data may be converted.

    def must_replace(self, release: Ident | None) -> bool:
        """Return whether a release is older than the version to which the data is converted."""
        major = str(release.version).partition(".")[0] if release is not None else ""
        return major.isdecimal() and int(major) < self.upgrade_to


class DeclaredBackups(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Where and when a fleet is backed up.

    Attributes:
        place: The directory of the fleet at the backup location. Empty disables backups.
        schedule: A cron expression. Empty means hourly.
        key_name, access_name: The names of each service's two secrets. They change with the values.
        services: The services that are backed up.
    """

    place: str = ""
    schedule: str = ""
    key_name: str = ""
    access_name: str = ""
    services: tuple[str, ...] = ()


class Declaration(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The part of a fleet file that has no other document in the ring."""

    services: dict[str, DeclaredService] = {}
    hosts: dict[str, DeclaredHost] = {}  # By their keys in the file.
    roles: dict[str, dict[str, object]] = {}  # The [role] tables.
    depot_url: str = ""
    depot_authority: str = ""  # The PEM certificate that hosts trust for that depot alone.
    depot_host: str = ""  # The host that runs the depot, if Stead has chosen it.
    origin_keys: tuple[str, ...] = ()  # The texts of the trusted public keys.
    deployers: dict[str, str] = {}  # The owner of each trusted key that the file lacks, by name.
    builds: tuple[Build, ...] = ()  # The releases that run come first, then the last earlier ones.
    users: tuple[str, ...] = ()
    protection: Protection = Protection()
    sites: dict[str, DeclaredSite] = {}  # By service.
    data: dict[str, DeclaredData] = {}  # By service.
    backups: DeclaredBackups = DeclaredBackups()
    certificates: str = ""  # The certificate authority, if the file names one.
    needs: dict[str, PackageNeeds] = {}  # By service. Only `stead apply` reads these two.
    choices: dict[str, ServiceChoices] = {}
    implied_secrets: tuple[str, ...] = ()  # The names of the secrets that have no [secret] table.
    config_scopes: dict[str, ConfigScope] = {}  # For each group that the file configures.
    # The version that has the file's settings, and its hash, by group. The publisher sets them.
    config_versions: dict[str, int] = {}
    config_hashes: dict[str, str] = {}
    secret_names: dict[str, str] = {}  # The [secret] table of each GROUP:KEY.
    electors: dict[str, DeclaredElectors] = {}  # By group.
    reader_roles: dict[str, tuple[str, ...]] = {}  # The roles that read each group's secrets.
    withdrawn_webhook_stamp: float = 0.0  # The stamp of a webhook that the file no longer declares.
    former_hosts: tuple[str, ...] = ()  # The IDs of removed hosts that are members or readers.

    def list_groups(self) -> list[str]:
        """Return the groups of the services, and those that the file only configures."""
        groups = {str(service.parse().service_group) for service in self.services.values()}
        return sorted(groups.union(self.config_scopes))

    def list_built_releases(self) -> dict[str, str]:
        """Return the release of each service that has a plan."""
        built = {build.release for build in self.builds}
        idents = {name: str(service.parse().ident) for name, service in self.services.items()}
        return {name: ident for name, ident in idents.items() if ident in built}

    def find_service(self, group: str) -> DeclaredService | None:
        service = self.services.get(group.partition(".")[0])
        return service if service and str(service.parse().service_group) == group else None

    def list_roles(self, member_id: str, claimed_roles: Iterable[str] = ()) -> list[str]:
        """Return the roles that are pinned to a member, and those that it claims."""
        pinned = (host.roles for host in self.hosts.values() if host.member_id == member_id)
        return sorted(set(claimed_roles).union(*pinned))

    def list_services(self, roles: Iterable[str]) -> list[str]:
        """Return the names of the services that run on a host with these roles."""
        held = set(roles)
        return [
            name for name, service in self.services.items() if not held.isdisjoint(service.roles)
        ]
