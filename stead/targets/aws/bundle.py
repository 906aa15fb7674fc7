"""Choose the host bundle that a stack's instances install, and upload it to the fleet's bucket.

The *bundle* is the archive of Stead itself. It is either a published release, or is built on this
machine from two parts, the base and the reverse proxy.
"""

from __future__ import annotations

import hashlib
from contextlib import ExitStack
from typing import Final

from stead.aws.template.stack_record import Bundle
from stead.bundle.parts import BASE, PROXY
from stead.hosts.bundles.sources import Sources
from stead.hosts.install import choose_release
from stead.hosts.preflight import Survey
from stead.targets.aws.account import Account
from steadlib.cli.console import say
from steadlib.cli.live_line import show_still_running
from steadlib.errors import NotFoundError

MACHINES: Final = {"x86-64": "x86_64", "arm64": "aarch64"}
UNKNOWN_SHA256: Final = "0" * 64


class HostBundle:
    """The newer of the stack's bundle and this machine's.

    `bundle` has a placeholder for its checksum until a new bundle has been uploaded, because a plan
    must not wait for the compiler.
    """

    def __init__(self, cleanup: ExitStack, arch: str, recorded: Bundle | None) -> None:
        self._sources, self._machine = Sources(cleanup), MACHINES[arch]
        installed = recorded.release if recorded else ""
        # Describe the stack as a host, so that it gets the release that an SSH host would get.
        survey = Survey(
            system="Linux",
            cpu_architecture=self._machine,
            has_systemd=True,
            stead_release=installed,
        )
        release, archive = choose_release(survey, self._sources, installed)
        self._archive = archive if archive is not None and archive.release == release else None
        is_current = recorded is not None and release == installed
        self.bundle = recorded if recorded and is_current else Bundle(release, UNKNOWN_SHA256)

    def check(self) -> None:
        """Raise an error if this machine must build the bundle, but cannot."""
        if self.bundle.sha256 == UNKNOWN_SHA256 and self._archive is None:
            self._sources.open_builds(self._machine).check(PROXY)

    def upload(self, account: Account, bucket: str) -> Bundle:
        if self.bundle.sha256 != UNKNOWN_SHA256:
            return self.bundle
        content = self._read()
        self.bundle = Bundle(self.bundle.release, hashlib.sha256(content).hexdigest())
        try:
            account.call("s3", "HeadObject", Bucket=bucket, Key=self.bundle.key)
        except NotFoundError:
            say(f"uploading Stead for the instances, {len(content) // 10**6} MB")
            with show_still_running("the upload"):
                account.call("s3", "PutObject", Bucket=bucket, Key=self.bundle.key, Body=content)
        return self.bundle

    def _read(self) -> bytes:
        """Return a release, or else this Stead's parts, which tar can read in a row."""
        if self._archive is not None:
            archives = [self._archive]
        else:  # With the reverse proxy in it, a first domain replaces no instance.
            builds = self._sources.open_builds(self._machine)
            builds.start(PROXY)
            archives = [builds.provide(BASE), builds.provide(PROXY)]
        for archive in archives:
            archive.fetch()
            archive.verify()
        return b"".join(archive.path.read_bytes() for archive in archives)
