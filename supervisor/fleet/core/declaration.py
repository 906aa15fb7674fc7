"""The declaration of a fleet: which services run on the hosts of which roles.

A *declaration* is the parsed form of fleet.toml that `stead apply` publishes to the ring. Every
host reads it, and runs the services of its own roles:

    [hosts] web1 = ["app"]           hosts["web1"] = DeclaredHost(("app",), member_id)
    [service.shop] roles = ["app"]   services["shop"] = DeclaredService(spec, ("app",))

It also carries what the next apply must remember, such as builds and chosen ports. The values of
configurations and secrets are stored in separate documents, to which it only refers.
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from msgspec import Struct
from msgspec.structs import asdict, replace

from hart.ident import Ident
from steadlib.limits import SERVICES_MAX
from supervisor.fleet.core.data_reports import SharePlace
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets.versions import name_version, split_name
from supervisor.model.site_access import get_password_path
from supervisor.model.spec.spec import ServiceSpec

REBOOT_WINDOW_S: Final = 7200.0


@lru_cache(maxsize=2 * SERVICES_MAX)
def parse_spec(text: str) -> ServiceSpec:
    return ServiceSpec.parse(text, thing="a declared service")


# This rises when the same file gets another meaning. Stead 0.5.0 has version 0.
DEFAULTS_VERSION: Final = 1


def is_same_package(spec: str, other_spec: str) -> bool:
    return parse_spec(spec).ident.family == parse_spec(other_spec).ident.family


class DeclaredService(Struct, frozen=True, omit_defaults=True):
    spec: str  # The text of a spec file.
    roles: tuple[str, ...]

    def parse(self) -> ServiceSpec:
        return parse_spec(self.spec)


class DeclaredHost(Struct, frozen=True, omit_defaults=True):
    roles: tuple[str, ...]
    member_id: str = ""  # Empty until `stead apply` has identified the host.


class DeclaredElectors(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The hosts that should vote on a group's leader. core/elector_rules.py has the rules."""

    roles: tuple[str, ...]
    members: tuple[str, ...]  # Member IDs.
    # Whether they were chosen among AWS instances that the file does not list. Replacing such an
    # elector with another instance is then no difference from the file.
    are_instances: bool = False
    base_version: int = 0  # The version of the electorate to which the file was applied, if any.
    is_base_unused: bool = False  # Whether the service had no leader then, so nobody had a lease.
    third_voter: str = ""  # The member that votes without the roles, because only two have them.


class ConfigScope(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The keys of a group's configuration that the file owns."""

    # Whether the file has a [config] table for the group, or None if an older Stead has applied it.
    has_table: bool | None = False
    kept: tuple[tuple[str, ...], ...] = ()  # The paths of the keys in [keep].
    secret_keys: tuple[str, ...] = ()
    implied_keys: tuple[tuple[str, ...], ...] = ()  # The paths of the keys that Stead derives.
    # Those of them that must only have a value, which a command chooses, as for a site's password.
    changeable_keys: tuple[tuple[str, ...], ...] = ()


class DeclaredSite(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What the hosts need to know about a site. Its routes are in its configuration."""

    domains: tuple[str, ...] = ()  # These need certificates.
    checks_home_page: bool = True
    # Whether it has `allow-from` or `password`. The proxy is then updated first, so the site is
    # never open.
    is_restricted: bool = False
    # Only a project has these, because it does not configure the proxy's group.
    has_password: bool = False
    allowed_networks: tuple[str, ...] = ()


class ServiceChoices(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The names and the port that `stead apply` has chosen for a service.

    Later applies reuse these choices, because the service's data may depend on them.

    Attributes:
        is_provided: Whether Stead has generated the service's logins and secrets from the start.
        logins: The default user and database for each bind, as in {"postgresql": ("shop", "shop")}.
        secrets: The names of the service's generated secrets, by configuration key.
        port: The port that replaces the package's default port, or 0.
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
    has_ignored_files: bool = False  # Whether it is known to have files that Git ignores.


class Protection(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How a fleet is protected from its network."""

    is_default: bool = False  # Whether the fleet is isolated unless its file says otherwise.
    isolate: bool = False  # Whether services are isolated by default, and the depot is closed.
    private_network: bool = False  # Whether traffic between hosts must take the tunnel.


class FormerName(Struct, frozen=True, omit_defaults=True):
    """A name under which a service's data has had backups."""

    name: str
    until: float = 0.0  # The Unix time at which another service has taken the name, or 0.
    since: float = 0.0  # The Unix time before which the name may have been another service's.

    def includes(self, moment: float) -> bool:
        return self.since <= moment and (not self.until or moment <= self.until)


class DeclaredData(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What the file says about a service's data. core/data_start_rules.py has the rules."""

    is_disposable: bool = False  # `disposable-data`: it needs no backup, and may start empty.
    is_separate: bool = False  # `separate-data`: each host may keep its own, different files.
    share: SharePlace | None = None  # `shared-data`: where all hosts keep the same files.
    is_on_lost_host: bool = False  # A conversion has found data of which no host can report.
    source: str = ""  # The removed service whose data it takes over.
    upgrade_to: int = 0  # The major version of PostgreSQL to which its data may be converted.
    revert_to: int = 0  # The version to which it is converted back if that change fails.
    role_keys: tuple[str, ...] = ()  # The public keys of the AWS roles to which its data may move.
    former_names: tuple[FormerName, ...] = ()  # Those other than `source`. Only commands read them.
    named_at: float = 0.0  # The Unix time at which it has taken its name in a rename, or 0.
    source_named_at: float = 0.0  # The same for `source`.

    def list_former_names(self) -> list[FormerName]:
        source = FormerName(self.source, since=self.source_named_at)
        return [source, *self.former_names] if self.source else [*self.former_names]

    def must_replace(self, release: Ident | None) -> bool:
        """Return whether a release lacks the version to which the data is converted."""
        major = str(release.version).partition(".")[0] if release is not None else ""
        return bool(self.upgrade_to) and major.isdecimal() and int(major) != self.upgrade_to

    def may_convert(self, written: str, major: str) -> bool:
        """Return whether the data of one major version may be converted to another."""
        if not (written.isdecimal() and major.isdecimal()):
            return False
        versions = int(written), int(major)
        is_upgrade = int(written) < int(major) == self.upgrade_to
        planned = self.revert_to, self.upgrade_to
        return is_upgrade or planned in (versions, versions[::-1])


class DeclaredBackups(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Where and when a fleet is backed up.

    Attributes:
        place: The directory of the fleet at the backup location. If it is empty, each host
            keeps the backups of its services.
        schedule: A cron expression. Empty means hourly.
        key_name: The name of the secret with a service's encryption key. It is the fingerprint of
            the fleet's backup key, so a new key gets a new name.
        access_name: The name of the secret with the credentials for `place`. Another place or
            a rotation gives it a new name.
        services: The services that are backed up to `place`.
        is_declined: Whether the file has turned all backups off.
        copy_role: The role of the hosts that keep a copy (see backup_copy_rules.py).
        copy_order: The entries of those hosts, the preferred ones first. Empty means by name.
    """

    place: str = ""
    schedule: str = ""
    key_name: str = ""
    access_name: str = ""
    services: tuple[str, ...] = ()
    is_declined: bool = False
    copy_role: str = ""
    copy_order: tuple[str, ...] = ()


class DeclaredReboots(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """When the hosts may reboot for patches. core/reboot_rules.py has the rules."""

    schedule: str = ""  # A cron expression for the start of each window. Empty means never.
    window_s: float = REBOOT_WINDOW_S
    includes_single_instances: bool = False  # Whether a reboot may take a whole service down.


class StagedAuthority(Struct, frozen=True, kw_only=True):
    """A certificate authority to which the hosts switch (see secrets/certificate_authority.py)."""

    version: int  # The version under which its account and certificates are stored.
    name: str  # As in the file's `certificates`.
    replaces: str  # The ID of the certificate authority from which the hosts switch.
    replaces_declared: bool  # Whether a file has named that one. If not, a revert keeps it.


class Declaration(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """All that one owner runs. A *group* is written SERVICE.GROUP, as in `shop.default`."""

    owner: str = FLEET_FILE  # See owners.py.
    defaults_version: int = 0  # The `DEFAULTS_VERSION` of the command that has read the file.
    # Whether its sites may get a release on all hosts at once. A fleet that an older Stead has
    # begun keeps its turns.
    may_skip_turns: bool = False
    selector: str = ""  # The value of `--env` with which commands reach this fleet, if any.
    services: dict[str, DeclaredService] = {}
    hosts: dict[str, DeclaredHost] = {}  # By their keys in the file.
    # The ring addresses that a project's file states, by label. A host may have fallen back since.
    stated_addresses: dict[str, str] = {}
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
    reboots: DeclaredReboots = DeclaredReboots()
    certificates: str = ""  # The certificate authority, if the file names one.
    trust_hash: str = ""  # The hash of its `certificates-trust`, if it has that key.
    # The hash of its `operators`. Their change is thus a revision, which an older clone cannot undo
    # unnoticed.
    operators_hash: str = ""
    staged_authority: StagedAuthority | None = None  # The revision after the switch drops it.
    checks_from_outside: bool = True  # Whether commands visit the sites and the published ports.
    balancer_url: str = ""  # That of the load balancer in the fleet's AWS stack.
    needs: dict[str, PackageNeeds] = {}  # By service. Only `stead apply` reads these two.
    choices: dict[str, ServiceChoices] = {}
    implied_secrets: tuple[str, ...] = ()  # The names of the secrets that have no [secret] table.
    config_scopes: dict[str, ConfigScope] = {}  # For each group that the file configures.
    # The version that has the file's settings, and its hash, by group. The publisher sets them.
    config_versions: dict[str, int] = {}
    config_hashes: dict[str, str] = {}
    secret_names: dict[str, str] = {}  # The [secret] table of each GROUP:KEY.
    # The version of each GROUP:KEY, unless that is 0. A key that has left the file keeps its entry.
    secret_versions: dict[str, int] = {}
    electors: dict[str, DeclaredElectors] = {}  # By group.
    reader_roles: dict[str, tuple[str, ...]] = {}  # The roles that read each group's secrets.
    # If the file has dropped `alerts`, the time at which their webhook was stored. The hosts delete
    # exactly that webhook, and keep one that an operator stores later.
    withdrawn_webhook_stamp: float = 0.0
    # The IDs of hosts that have left the file, but may still have the ring key or a secret. The
    # other hosts use this list to revoke their access, and to stop waiting for them.
    former_hosts: tuple[str, ...] = ()
    # Those of them that something else uses. The ring cannot tell that while they are unreachable.
    spared_hosts: tuple[str, ...] = ()
    former_projects: tuple[str, ...] = ()  # The owners that the fleet file has taken over.
    project_backups: DeclaredBackups = DeclaredBackups()  # Those of the project at that time.
    # The entries of a project's lost hosts, which are expelled, and which its commands try to stop.
    unstopped_hosts: tuple[str, ...] = ()
    # The Unix time at which each entry has left a project, so that an older clone cannot add it.
    removed_hosts: dict[str, float] = {}

    @property
    def chooses_addresses(self) -> bool:
        """Whether a spec says if its service uses the private network."""
        return any(item.parse().private_network is not None for item in self.services.values())

    @property
    def needs_third_format(self) -> bool:
        """Whether Stead 0.5.0 would misread it."""
        has_versions = bool(self.secret_versions) or self.staged_authority is not None
        has_shares = any(data.share is not None for data in self.data.values())
        has_new_keys = self.has_changeable_keys or self.chooses_addresses
        has_projects = self.owner != FLEET_FILE or bool(self.former_projects)
        return has_versions or has_shares or has_new_keys or has_projects

    @property
    def has_changeable_keys(self) -> bool:
        return any(scope.changeable_keys for scope in self.config_scopes.values())

    def requires_password(self, service: str) -> bool:
        scope = self.config_scopes.get(PROXY_GROUP, ConfigScope())
        is_configured = get_password_path(service) in scope.changeable_keys
        return is_configured or self.sites.get(service, DeclaredSite()).has_password

    def list_differences(self, other: Declaration) -> list[str]:
        """Return the names of the fields that differ, except those that the publisher sets."""
        own_fields, other_fields = (asdict(_select_file_fields(item)) for item in (self, other))
        return [name for name, value in own_fields.items() if value != other_fields[name]]

    def list_groups(self) -> list[str]:
        """Return the groups of the services, and those that the file only configures."""
        groups = {str(service.parse().service_group) for service in self.services.values()}
        return sorted(groups.union(self.config_scopes))

    def get_secret_version(self, group: str, key: str) -> int:
        return self.secret_versions.get(f"{group}:{key}", 0)

    def name_stored_secret(self, group: str, key: str) -> str:
        """Return the name under which the ring stores the declared value of a key."""
        return name_version(key, self.get_secret_version(group, key))

    def find_secret_name(self, group: str, stored_name: str) -> str:
        """Return the [secret] table of which a stored value is a version, or ""."""
        locations = (f"{group}:{key}" for key in (stored_name, split_name(stored_name)[0]))
        return next(filter(None, map(self.secret_names.get, locations)), "")

    def list_built_releases(self) -> dict[str, str]:
        """Return the release of each service that has a plan."""
        built = {build.release for build in self.builds}
        idents = {name: str(service.parse().ident) for name, service in self.services.items()}
        return {name: ident for name, ident in idents.items() if ident in built}

    def find_service(self, group: str) -> DeclaredService | None:
        service = self.services.get(group.partition(".")[0])
        return service if service and str(service.parse().service_group) == group else None

    def list_clients(self, name: str) -> list[str]:
        """Return the other services that bind a service."""
        server = self.services.get(name)
        group = str(server.parse().service_group) if server else ""
        return [
            client
            for client, declared in sorted(self.services.items())
            if client != name and any(bind.group == group for bind in declared.parse().binds)
        ]

    def list_member_ids(self) -> set[str]:
        """Return the IDs of the listed hosts."""
        return {host.member_id for host in self.hosts.values() if host.member_id}

    def list_roles(self, member_id: str, claimed_roles: Iterable[str] = ()) -> list[str]:
        """Return the roles that are pinned to a member, and those that it claims."""
        pinned = (host.roles for host in self.hosts.values() if host.member_id == member_id)
        return sorted(set(claimed_roles).union(*pinned))

    def get_aws_settings(self, role: str) -> dict[str, object]:
        settings = self.roles.get(role, {}).get("aws")
        return settings if isinstance(settings, dict) else {}

    def list_aws_roles(self) -> list[str]:
        return [role for role, table in self.roles.items() if "aws" in table]

    def count_instances(self, role: str) -> int | None:
        """Return the size of a role's Auto Scaling group, or None if the file does not say it."""
        count = self.get_aws_settings(role).get("hosts")
        return count if isinstance(count, int) else None

    def count_volumes(self, roles: Iterable[str]) -> int:
        """Return the number of these roles' data volumes, each of which outlasts its instance."""
        with_volumes = (role for role in roles if self.get_aws_settings(role).get("volume_gib"))
        return sum(self.count_instances(role) or 1 for role in with_volumes)

    def list_services(self, roles: Iterable[str]) -> list[str]:
        """Return the names of the services that run on a host with these roles."""
        held = set(roles)
        return [
            name for name, service in self.services.items() if not held.isdisjoint(service.roles)
        ]


def _select_file_fields(declaration: Declaration) -> Declaration:
    """Return a declaration without what the publisher adds, and without empty scopes."""
    scopes = declaration.config_scopes
    return replace(
        declaration,
        config_scopes={name: scope for name, scope in scopes.items() if scope != ConfigScope()},
        config_versions={},
        config_hashes={},
    )
