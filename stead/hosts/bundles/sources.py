"""The sources of a command's bundles: local releases, a published release, and its own builds.

The modules that build and download are slow to import, and most deployments need neither.
"""

from __future__ import annotations

from contextlib import ExitStack
from functools import cached_property
from typing import TYPE_CHECKING, Final

from stead.hosts import local_state
from stead.hosts.local_state import Archive
from steadlib import errors
from steadlib.cli.console import warn

if TYPE_CHECKING:
    from stead.hosts.bundles.builds import Builds

# These errors do not stop a deployment, which may be urgent, if the hosts work without the upgrade.
# `stead up` and `stead apply`, with which users upgrade their hosts, fail at their end instead.
UPGRADE_ERRORS: Final = (
    errors.BuildError,
    errors.DeniedError,
    errors.NotFoundError,
    errors.StorageError,
    errors.UnavailableError,
    errors.UsageError,
)


class Sources:
    """The bundles that one command can obtain."""

    def __init__(self, cleanup: ExitStack) -> None:
        self._cleanup = cleanup
        self._url = local_state.get_release_url()
        self._builds: dict[str, Builds] = {}
        self.buildable_release = local_state.find_buildable_release()
        self.failed_upgrades: list[errors.SteadError] = []

    def skip_upgrade(self, subject: str, error: errors.SteadError) -> None:
        """Continue without an upgrade, and remember that for `install.require_upgrades`."""
        failure = errors.UnavailableError(subject, f"is not upgraded: {error}", next=error.next)
        warn(str(failure))
        self.failed_upgrades.append(failure)

    def use_only_local_releases(self) -> None:
        """Stop building and downloading."""
        self._url = self.buildable_release = ""
        for builds in self._builds.values():
            builds.close()

    def find_archive(self, architecture: str, installed_release: str) -> Archive | None:
        """Return the newest release's archive, which `Archive.fetch` may have to download.

        A server is not asked if `installed_release` is at least as new as the running Stead.
        """
        if not self._url:
            return local_state.find_archive(architecture)
        if self._own_release and installed_release >= self._own_release:
            return None
        from stead.bundle.published import locate_archive

        release, checksums = self._published_index
        for name, sha256 in checksums.items():
            if name.endswith(f"-{architecture}-linux.tar.gz"):
                url = f"{self._url}/{name}"
                return Archive(
                    path=locate_archive(sha256),
                    release=release,
                    sha256=sha256,
                    url=url,
                    version=name.split("-")[1],
                )
        return None

    def open_builds(self, architecture: str) -> Builds:
        """Return the builds for an architecture, which are stopped when the command ends."""
        from stead.hosts.bundles.builds import Builds

        if architecture not in self._builds:
            self._builds[architecture] = Builds(architecture, self.buildable_release)
            self._cleanup.callback(self._builds[architecture].close)
        return self._builds[architecture]

    @cached_property
    def _own_release(self) -> str:
        return local_state.find_running_release()

    @cached_property
    def _published_index(self) -> tuple[str, dict[str, str]]:
        from stead.bundle.published import fetch_index

        release, checksums = fetch_index(self._url, local_state.read_release_signer())
        if release < self._own_release:  # An old release keeps its valid signature.
            warn(f"{self._url} serves release {release}, which is older than your Stead")
        return release, checksums
