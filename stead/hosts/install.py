"""Install Stead on hosts, using only their shell."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing

from hart.installed.c_library import parse_version
from stead.bundle.parts import BASE
from stead.hosts import preflight
from stead.hosts.bundles import upload
from stead.hosts.bundles.programs import Programs
from stead.hosts.bundles.sources import UPGRADE_ERRORS, Sources
from stead.hosts.confirmation import confirm_plan
from stead.hosts.host import map_concurrently
from stead.hosts.local_state import Archive, build_no_archive_error
from stead.hosts.login import Login
from stead.hosts.preflight import Survey
from stead.hosts.ssh import Ssh
from steadlib.cli.live_line import show_still_running
from steadlib.errors import SteadError, UnavailableError, joined
from steadlib.version import VERSION
from steadlib.version_check import require_supported_version


def survey_hosts(connections: list[Ssh]) -> dict[Ssh, Survey]:
    """Collect the facts about each host that determine whether Stead can be installed."""
    surveys = map_concurrently(
        connections, lambda ssh: Survey.parse(ssh.run(preflight.SURVEY_SCRIPT))
    )
    for ssh, survey in zip(connections, surveys, strict=True):
        require_supported_version(ssh.login.label, survey.stead_version)
    return dict(zip(connections, surveys, strict=True))


def plan_installs(
    surveys: Mapping[Ssh, Survey],
    sources: Sources,
    programs: Programs | None = None,
    *,
    yes: bool,
) -> dict[Ssh, Archive]:
    """Return the archive to install on each host, after asking the user for confirmation.

    Only hosts with no Stead or an older release are included. A host is never downgraded. If the
    running Stead is newer than every installed release, its own bundle is built or reused.
    """
    if not surveys:
        return {}
    try:
        return choose_archives(surveys, sources, programs, yes=yes)
    except UPGRADE_ERRORS as error:
        has_new_host = not all(survey.stead_release for survey in surveys.values())
        if has_new_host or (programs is not None and programs.lacks_needed_program):
            raise
        sources.skip_upgrade("Stead on the hosts", error)
        sources.use_only_local_releases()
        return choose_archives(surveys, sources, programs, yes=yes)


def require_upgrades(failed_upgrades: Sequence[SteadError], outcome: str) -> None:
    """Raise UnavailableError if an upgrade was skipped. `outcome` says what has succeeded."""
    if failed_upgrades:
        error = joined(failed_upgrades)
        next_step = "; then ".join(filter(None, [error.next, "run the command again"]))
        raise UnavailableError(error.thing, f"{error.cause}; {outcome}", next=next_step)


def choose_release(
    survey: Survey, sources: Sources, oldest_release: str
) -> tuple[str, Archive | None]:
    """Return the release that a host should run, and the newest archive that suits the host."""
    archive = sources.find_archive(survey.cpu_architecture, oldest_release)
    # A new commit on an old branch has a high release number, but is not an upgrade.
    installed_version = parse_version(survey.stead_version)
    if archive and archive.version and parse_version(archive.version) < installed_version:
        archive = None
    release = max(archive.release if archive else "", survey.stead_release)
    if parse_version(VERSION) >= installed_version:
        release = max(release, sources.buildable_release)
    if not release:
        raise build_no_archive_error(survey.cpu_architecture)
    return release, archive


def choose_archives(
    surveys: Mapping[Ssh, Survey], sources: Sources, programs: Programs | None, *, yes: bool
) -> dict[Ssh, Archive]:
    """Do the work of `plan_installs`."""
    archives: dict[Ssh, Archive] = {}
    upgrades: dict[Ssh, str] = {}
    plan: list[str] = []
    oldest_release = min(survey.stead_release for survey in surveys.values())
    for ssh, survey in surveys.items():
        release, archive = choose_release(survey, sources, oldest_release)
        if release > survey.stead_release:
            upgrades[ssh] = release
            if archive is not None and archive.release == release:
                archives[ssh] = archive
        changes = preflight.describe_changes(survey, release)
        plan += [f"{ssh.login.label}: {line}" for line in changes]
    builds_by_host = {
        ssh: sources.open_builds(surveys[ssh].cpu_architecture)
        for ssh in upgrades
        if ssh not in archives
    }
    for builds in set(builds_by_host.values()):
        builds.check()
    confirm_plan(plan, yes=yes)
    if programs is not None:
        programs.start(upgrades, with_programs=archives)
    for archive in set(archives.values()):
        archive.fetch()
    bundles = {builds: builds.provide(BASE) for builds in set(builds_by_host.values())}
    return archives | {ssh: bundles[builds] for ssh, builds in builds_by_host.items()}


def install(archives: Mapping[Ssh, Archive]) -> None:
    for archive in set(archives.values()):
        archive.verify()
    with show_still_running("the installation of Stead"):
        map_concurrently(archives, lambda ssh: upload.send(ssh, archives[ssh]))


def prepare_builder(login: Login, cleanup: ExitStack, *, yes: bool) -> Ssh:
    """Log in to a machine that only builds, and install or upgrade Stead on it."""
    ssh = cleanup.enter_context(closing(Ssh(login)))
    ssh.become_root()
    surveys = survey_hosts([ssh])
    preflight.check_host_requirements(login, surveys[ssh], runs_services=False, web=False)
    install(plan_installs(surveys, Sources(cleanup), yes=yes))
    return ssh
