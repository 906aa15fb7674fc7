"""Install the releases for a restore, building only those that no host or backup has."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from hart.ident import Ident
from hart.runtime.database_data import get_major_version
from hart.version import ident_key
from stead.clones import run_git
from stead.hosts.build import Builder
from stead.hosts.confirmation import confirm_plan
from stead.project import desired_state
from stead.project.agent_protocol.operations import GetInventory, InstallKeptRelease
from stead.project.agent_protocol.replies import Package
from stead.project.hosts import Hosts
from stead.project.restoring.restore import Backup
from stead.project.steps import backing_services, packages
from stead.project.steps.postgresql_releases import choose_for_restore
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say, warn
from steadlib.errors import SteadError
from supervisor.backups.backup_manifest import APPLICATION
from supervisor.fleet.core.project_record import Deployment


def provide_release(hosts: Hosts, backup: Backup, release: str) -> bool:
    """Install an existing release on the data host, and return whether that was possible."""
    host = hosts.data_host
    inventory = host.call(GetInventory())
    # A new data host also needs the archive, for its own backups.
    has_archive = any(name.startswith(release.replace("/", "-")) for name in inventory.packages)
    if release in inventory.installed and (
        has_archive or host.id == hosts.project_record.data_host
    ):
        return True
    if release in backup.made_with.releases.values():
        host.say(f"installing {release} from the backup")
        try:
            request = InstallKeptRelease(hosts.project.service, backup.access, backup.id, release)
            signers = host.call(request)
        except SteadError as error:
            warn(f"{release} cannot be installed from the backup: {error}")
        else:
            record_signers(hosts, signers, f"backup-{backup.id}")
            return True
    with suppress(SteadError):
        inventories = packages.fetch_inventories(hosts.connected)
        packages.distribute_release(hosts, release, inventories, [host])
        return True
    return False


def record_signers(hosts: Hosts, keys: list[str], owner: str) -> None:
    """Record the keys that a backup has added. One of them may be that of a removed deployer."""
    deployers = hosts.project_record.deployers
    if added := [key for key in keys if key not in deployers]:
        hosts.update_record(deployers={**deployers, **dict.fromkeys(added, owner)})
        warn(
            f"the hosts now trust the signing key {', '.join(added)} from the backup; to undo that "
            f"after the restore: {hosts.project.format_command(f'deployer remove {owner}')}"
        )


def describe_code(hosts: Hosts, checkout: Deployment) -> Deployment:
    """Ignore changes in the project file, in which a recovery replaces the hosts."""
    status = run_git(hosts.project_dir, "status", "--porcelain", "--", ".", f":!{PROJECT_FILE}")
    return replace(checkout, dirty=bool(status.output)) if status.ok else checkout


def has_same_code(directory: Path, first: Deployment, second: Deployment) -> bool:
    """Return whether two clean commits differ at most in the project file."""
    if first.dirty or second.dirty or not (first.commit.isalnum() and second.commit.isalnum()):
        return False
    paths = (":/", f":!{PROJECT_FILE}")  # A build may read files above the project's directory.
    return run_git(directory, "diff", "--quiet", first.commit, second.commit, "--", *paths).ok


def provide_application(
    hosts: Hosts, builder: Builder, backup: Backup, checkout: Deployment
) -> Deployment:
    """Install a release of the checkout on the hosts, and return its deployment."""
    code = describe_code(hosts, checkout)
    saved = Deployment(
        release=backup.made_with.releases.get(APPLICATION, ""),
        commit=backup.made_with.commit,
        dirty=backup.made_with.is_dirty,
    )
    for known in (*reversed(hosts.project_record.deployments), saved):
        is_usable = known.release and has_same_code(hosts.project_dir, known, code)
        if is_usable and provide_release(hosts, backup, known.release):
            with suppress(SteadError):  # No host has the archive that another one needs.
                inventories = packages.fetch_inventories(hosts.connected)
                packages.distribute_release(hosts, known.release, inventories, hosts.configured)
                say(f"using {known.release}, which was built from {known.source}")
                return replace(code, release=known.release)
    try:
        release = builder.build_application()
    except SteadError as error:
        is_rehearsal = backup.access.origin != hosts.project.service
        if is_rehearsal or not (saved.release and provide_release(hosts, backup, saved.release)):
            raise
        warn(f"your checkout cannot be built: {error}")
        change = f"deploy the backup's release instead, which was built from {saved.source}"
        confirm_plan([change], yes=hosts.assume_yes)
        return replace(saved, by=checkout.by, at=checkout.at)
    packages.copy_from_builder(hosts, builder, release, hosts.connected)
    return replace(checkout, release=release)


def provide_servers(hosts: Hosts, builder: Builder, backup: Backup, package: Package) -> None:
    """Install the servers that will load the data, and the one that can replay the log."""
    project, host = hosts.project, hosts.data_host
    log = backup.choice.log
    if log is not None:
        saved = backup.made_with.releases.get("postgresql", "")
        if not provide_release(hosts, backup, log.recovery.release) and saved:
            provide_release(hosts, backup, saved)
    for kind in desired_state.list_needed_services(project, package):
        if kind in hosts.server_releases:
            continue
        name = f"{project.service}-{kind}"
        rows = [
            other.services[name] for other in (host, *hosts.connected) if name in other.services
        ]
        candidates = list_server_candidates(
            kind,
            loaded=(rows[0].release or "") if rows else "",
            recorded=hosts.project_record.servers.get(kind, ""),
            saved=backup.made_with.releases.get(kind, ""),
            logged=log.recovery.release if log and kind == "postgresql" else "",
        )
        installed = map(Ident.parse, host.call(GetInventory()).installed)
        own = [ident for ident in installed if ident.family == Ident(project.name, kind)]
        candidates += map(str, sorted(own, key=ident_key, reverse=True))
        release = next((item for item in candidates if provide_release(hosts, backup, item)), "")
        if release and kind == "postgresql":
            release = choose_for_restore(hosts, builder, release)
        if release:
            hosts.server_releases[kind] = release
    backing_services.install(hosts, builder, package)


def list_server_candidates(
    kind: str, *, loaded: str, recorded: str, saved: str, logged: str = ""
) -> list[str]:
    """Return the releases that could run a restored server, starting with the best.

    The project's current release comes first, because it may have fixes. PostgreSQL returns to the
    major version that wrote the data, which is the way back from an upgrade.
    """
    candidates = list(dict.fromkeys(filter(None, (loaded, recorded, logged, saved))))
    if kind == "postgresql" and (writer := logged or saved):
        major = get_major_version(Ident.parse(writer))
        candidates.sort(key=lambda release: get_major_version(Ident.parse(release)) != major)
    return candidates
