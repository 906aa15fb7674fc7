"""Unpack an archive of the host bundle on a host, using only its shell."""

from __future__ import annotations

from typing import Final

from stead.bundle.parts import TITLES
from stead.hosts.local_state import Archive
from stead.hosts.ssh import Ssh
from steadlib.cli.console import say
from steadlib.errors import NotFoundError, SteadError

EXIT_INCOMPLETE: Final = 65  # `UNPACK_SCRIPT` exits with this code if the checksum does not match.
EXIT_NO_PROGRAM: Final = 66  # It exits with this code if the archive lacks the requested program.
# This script reads the archive from stdin, and takes its SHA-256 and its release as arguments. It
# installs each package atomically and writes `.release` last. If the third argument names a
# program, only that package is installed.
UNPACK_SCRIPT: Final = r"""
set -eu
umask 022
mkdir -p /hab/bin /hab/pkgs
mkdir -p -m 700 /hab/projects /hab/projects/.sent
cd /hab/projects
find . -maxdepth 1 -name '.incoming.*' -mmin +60 -exec rm -rf {} +
work=$(mktemp -d .incoming.XXXXXX)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP PIPE TERM
cat >"$work/archive"
echo "$1  $work/archive" | sha256sum --check --status || exit 65
tar -xzf "$work/archive" -C "$work"
[ -d "$work/hab/pkgs/stead/$3" ] || { echo "the archive lacks $3" >&2; exit 66; }
[ -n "$3" ] || "$work"/hab/pkgs/stead/stead/*/*/bin/stead --version
exec 9>.install.lock
flock 9
[ -n "$3" ] || [ "$(cat .release 2>/dev/null || echo 0)" -lt "$2" ] || exit 0
sync -f .
mkdir -p /hab/cache
mkdir -p -m 700 /hab/cache/keys
for key in "$work"/hab/cache/keys/*.pub; do
  [ ! -e "$key" ] || [ -e "/hab/cache/keys/${key##*/}" ] || mv "$key" /hab/cache/keys/
done
for package in "$work"/hab/pkgs/*/${3:-*}/*/*; do
  place=${package#"$work"}
  [ ! -e "$place" ] || continue
  touch ".sent/$(echo "${place#/hab/pkgs/}" | tr / -)-$(cat "$package/TARGET").hart"
  mkdir -p "${place%/*}"
  mv -T "$package" "$place"
done
[ -z "$3" ] || { sync -f .; exit; }
ln -s "$(echo /hab/pkgs/stead/stead/*/"$2")/bin/stead" "$work/link"
mv -T "$work/link" /hab/bin/stead
echo "$2" >"$work/release"
sync -f .
mv "$work/release" .release
"""


def send(ssh: Ssh, archive: Archive, program: str = "") -> None:
    """Install Stead with everything else in an archive, or else only the named program."""
    title = TITLES[program] if program else "Stead"
    say(f"{ssh.shown_name}: installing {title}, {archive.path.stat().st_size // 10**6} MB")
    try:
        ssh.run(UNPACK_SCRIPT, archive.sha256, archive.release, program, given=archive.path)
    except SteadError as error:
        if error.data.get("exit_code") == EXIT_INCOMPLETE:
            raise SteadError(
                ssh.shown_name,
                "the upload of the Stead archive was incomplete",
                next="run the command again",
            ) from None
        if error.data.get("exit_code") == EXIT_NO_PROGRAM:
            raise NotFoundError(
                archive.url or str(archive.path),
                f"lacks the package stead/{program}",
                next="use a release that was built without setting WITH",
            ) from None
        raise
