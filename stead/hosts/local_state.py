"""The locations of Stead's state and of its releases on the user's machine."""

from __future__ import annotations

import hashlib
import os
import sys
from pathlib import Path

from msgspec import Struct

from hart.keys.format import revision_at
from stead.bundle.release_number import SOURCE_DIR, find_own_release
from steadlib.errors import NotFoundError, TrustError
from supervisor.base import clock

CLOCK_TOLERANCE_S = 86_400.0  # This allows for a wrong clock or time zone.


def get_state_dir() -> Path:
    """Return Stead's state directory for the current user.

    The directory contains keys, so it is not under ~/.local/share, which build steps can read when
    ~/.local/bin is on PATH.
    """
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state") / "stead"


def get_last_hosts_path(directory: Path, service: str) -> Path:
    """Return the path of the file that lists the hosts last deployed to from `directory`."""
    directory_hash = hashlib.sha256(os.fsencode(directory)).hexdigest()[:12]
    return get_state_dir() / "hosts" / f"{service}-{directory_hash}"


def build_environment(build_dir: str, token: str = "") -> dict[str, str]:
    """Return the environment variables for a build. An empty value unsets a variable."""
    return {
        "STEAD_ROOT": f"{build_dir}/root",
        "STEAD_KEYS": f"{build_dir}/root/cache/keys",
        "STEAD_TOKEN": token,
        "SOURCE_DATE_EPOCH": "",  # If this were set, two builds would get the same release number.
    }


class Archive(Struct, frozen=True, kw_only=True):
    """A host bundle for one architecture, from a release or from the cache."""

    path: Path
    release: str
    sha256: str
    url: str = ""  # The address of a published archive.
    version: str = ""  # The version of Stead in a published archive.

    def fetch(self) -> None:
        if self.url:
            from stead.bundle.published import fetch_archive  # Few commands download anything.

            fetch_archive(self.url, self.sha256)

    def verify(self) -> None:
        with self.path.open("rb") as file:
            if hashlib.file_digest(file, "sha256").hexdigest() != self.sha256:
                raise TrustError(
                    str(self.path),
                    "does not match its checksum in SHA256SUMS",
                    next="copy the release again",
                )


def get_release_url() -> str:
    """Return the address of the published release to use, or "" if none is configured."""
    setting = os.environ.get("STEAD_RELEASE", "")
    return setting.rstrip("/") if setting.startswith(("https://", "http://")) else ""


def read_release_signer() -> str:
    """Return the public key that must sign a published release."""
    if signer := os.environ.get("STEAD_SIGNER", "").strip():
        return signer
    for directory in list_installed_release_dirs():
        if (path := directory.with_name("signer")).is_file():  # install.sh writes this file.
            return path.read_text().strip()
    raise TrustError(
        get_release_url(),
        "cannot be verified, because the publisher's key is unknown",
        next="set STEAD_SIGNER to the publisher's public key, such as 'ssh-ed25519 AAAA...'",
    )


def list_release_dirs() -> list[Path]:
    """Return the directories in which install.sh and `make release` store releases."""
    if override := os.environ.get("STEAD_RELEASE"):
        return [] if get_release_url() else [Path(override)]
    return [*list_installed_release_dirs(), SOURCE_DIR / "dist"]


def list_installed_release_dirs() -> list[Path]:
    # install.sh puts the program below PREFIX/programs, and the release in PREFIX/release.
    installed = [
        parent.parent / "release"
        for parent in Path(sys.prefix).parents
        if parent.name == "programs"
    ]
    data_home = Path(os.environ.get("XDG_DATA_HOME") or Path.home() / ".local/share")
    return [*installed, data_home / "stead/release", Path("/usr/local/share/stead/release")]


def find_archive(architecture: str) -> Archive | None:
    """Return the newest release archive for an architecture, or None."""
    archives: list[Archive] = []
    for directory in list_release_dirs():
        checksums_file = directory / "SHA256SUMS"
        release_file = directory / "RELEASE"
        if not checksums_file.is_file() or not release_file.is_file():
            continue
        checksum_lines = checksums_file.read_text().splitlines()
        release = release_file.read_text().strip()
        for line in checksum_lines:
            digest, _, name = line.partition("  ")
            if name.endswith(f"-{architecture}-linux.tar.gz") and (directory / name).is_file():
                archives.append(Archive(path=directory / name, release=release, sha256=digest))
    return max(archives, key=lambda archive: archive.release, default=None)


def find_buildable_release() -> str:
    """Return the release of the bundle that this Stead would build, or "" if it builds none."""
    return "" if os.environ.get("STEAD_RELEASE") else find_running_release()


def find_running_release() -> str:
    """Return the release number of the running Stead, or "" if it has no plausible one."""
    # A commit with a date in the future would block all upgrades until then.
    release = find_own_release()
    return release if release <= revision_at(clock.wall() + CLOCK_TOLERANCE_S) else ""


def build_no_archive_error(architecture: str) -> NotFoundError:
    cause = f"not found in {get_release_url() or ', '.join(map(str, list_release_dirs()))}"
    if os.environ.get("STEAD_RELEASE"):
        next_step = "set STEAD_RELEASE to a release for this architecture, or unset it"
    else:
        cause += ", and this Stead cannot build it because its commit is unknown"
        next_step = (
            "install Stead from a git URL or a clone, or install a release for this architecture"
        )
    return NotFoundError(f"the host bundle for {architecture}", cause, next=next_step)
