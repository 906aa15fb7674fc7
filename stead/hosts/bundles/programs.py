"""Install the reverse proxy and the tunnel on the hosts that need them.

The surveys list the installed programs, so a host that is up to date is not contacted. Each program
is upgraded independently of Stead, so the next command completes an interrupted upgrade.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager

from stead.bundle.parts import PROXY, TITLES, TUNNEL
from stead.hosts.bundles import upload
from stead.hosts.bundles.sources import UPGRADE_ERRORS, Sources
from stead.hosts.host import map_concurrently
from stead.hosts.local_state import Archive
from stead.hosts.preflight import Survey
from stead.hosts.ssh import Ssh
from steadlib.errors import NotFoundError

RunEach = Callable[[Iterable[Ssh], Callable[[Ssh], None]], object]


def choose_program_release(installed: str, stead_release: str, available: Collection[str]) -> str:
    """Return the release of a program to install on a host, or "" to install none.

    A program may be older than the host's Stead, as it is during every upgrade, but never newer.
    """
    return max(
        (release for release in available if installed < release <= stead_release), default=""
    )


def choose_source(
    sources: Sources, architecture: str, installed: str, stead_release: str
) -> tuple[str, Archive | None]:
    """Return the release to install, if any, and its archive, unless it must be built."""
    available: dict[str, Archive | None] = {sources.buildable_release: None}
    if archive := sources.find_archive(architecture, installed):
        available[archive.release] = archive
    release = choose_program_release(installed, stead_release, available)
    return release, available.get(release)


class Programs:
    """The optional programs of some hosts, during one command.

    `expected` names the programs that the hosts will probably need.
    """

    def __init__(
        self, surveys: Mapping[Ssh, Survey], sources: Sources, expected: Collection[str]
    ) -> None:
        self._expected = expected
        self._surveys = surveys
        self._sources = sources
        self._upgrades: Mapping[Ssh, str] = {}
        self._installed = {ssh: dict(survey.program_releases) for ssh, survey in surveys.items()}
        self._skipped: set[str] = set()  # The programs whose upgrade has failed.
        self.lacks_needed_program = False  # Whether a host needs one that cannot be built.

    def start(self, upgrades: Mapping[Ssh, str], with_programs: Collection[Ssh]) -> None:
        """Begin to compile the programs that the hosts will probably need.

        `upgrades` has the release of Stead that each host is about to get. The hosts in
        `with_programs` get it from a release, which includes the programs.
        """
        self._upgrades = upgrades
        for ssh, survey in self._surveys.items():
            self._installed[ssh] = dict(survey.program_releases)
            if ssh in with_programs:
                self._installed[ssh] = dict.fromkeys((PROXY, TUNNEL), upgrades[ssh])
        for name in (PROXY, TUNNEL) if self._sources.buildable_release else ():
            for ssh in self._list_outdated(name, self._expected):
                release, archive = self._choose_source(ssh, name)
                if release and archive is None:
                    builds = self._sources.open_builds(self._surveys[ssh].cpu_architecture)
                    if name not in self._installed[ssh]:  # A failed upgrade is tolerated later.
                        self._require_buildable(name, builds.check)
                    builds.start(name)

    def install(self, needed: Collection[str], run_each: RunEach = map_concurrently) -> bool:
        """Wait for the programs and install them. Return whether any host may have changed.

        `run_each` performs the uploads, and decides whether one failure stops the command.
        """
        has_changed = False
        for name in (PROXY, TUNNEL):
            if outdated := self._list_outdated(name, needed):
                with self._tolerate_failed_upgrade(name, outdated):
                    has_changed |= self._install_program(name, outdated, run_each)
        return has_changed

    def _require_buildable(self, name: str, check: Callable[[str], None]) -> None:
        try:
            check(name)
        except UPGRADE_ERRORS:
            self.lacks_needed_program = True
            raise

    def _get_stead_release(self, ssh: Ssh) -> str:
        return self._upgrades.get(ssh) or self._surveys[ssh].stead_release

    def _list_outdated(self, name: str, needed: Collection[str]) -> list[Ssh]:
        """Return the hosts that need a program, and have none or one that is older than Stead."""
        outdated = []
        for ssh, survey in self._surveys.items():
            installed = self._installed[ssh].get(name, "")
            if installed >= self._get_stead_release(ssh) or (installed and name in self._skipped):
                continue
            # An upgrade of Stead includes the programs that a host runs for other projects.
            is_upgraded = ssh in self._upgrades and name in survey.running_programs
            if name in needed or is_upgraded:
                outdated.append(ssh)
        return outdated

    def _choose_source(self, ssh: Ssh, name: str) -> tuple[str, Archive | None]:
        architecture = self._surveys[ssh].cpu_architecture
        installed = self._installed[ssh].get(name, "")
        return choose_source(self._sources, architecture, installed, self._get_stead_release(ssh))

    def _install_program(self, name: str, outdated: list[Ssh], run_each: RunEach) -> bool:
        archives: dict[Ssh, Archive] = {}
        for ssh in outdated:
            release, archive = self._choose_source(ssh, name)
            if archive is not None:
                archives[ssh] = archive
            elif release:
                builds = self._sources.open_builds(self._surveys[ssh].cpu_architecture)
                builds.start(name)
                archives[ssh] = builds.provide(name)
            elif name not in self._installed[ssh]:
                raise NotFoundError(
                    ssh.shown_name,
                    f"lacks {TITLES[name]}, and this machine has none that suits the host's Stead "
                    f"(release {self._get_stead_release(ssh)})",
                    next="fix any warning above; or upgrade your Stead; or unset STEAD_RELEASE",
                )
        for archive in set(archives.values()):
            archive.fetch()
            archive.verify()
        run_each(archives, lambda ssh: upload.send(ssh, archives[ssh], name))
        for ssh, archive in archives.items():
            self._installed[ssh][name] = archive.release
        return bool(archives)

    @contextmanager
    def _tolerate_failed_upgrade(self, name: str, outdated: list[Ssh]) -> Iterator[None]:
        try:
            yield
        except UPGRADE_ERRORS as error:
            if not all(name in self._installed[ssh] for ssh in outdated):
                raise
            self._skipped.add(name)
            self._sources.skip_upgrade(TITLES[name], error)
