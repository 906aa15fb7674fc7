"""Generate the names, control files and maintainer scripts of Debian packages.

A release is one build of a version of a Stead package, identified by a timestamp. As with kernel
packages, each release is a separate Debian package with the version and the timestamp in its name.
Several releases can therefore be installed at once, and dpkg does not remove a release that a
service is still running. A service gets a second package, ORIGIN-NAME, which loads the service and
is the package that users upgrade.

The formats follow chapters 5 to 7 and section 10.7 of the Debian Policy Manual.
"""

from __future__ import annotations

import gzip
import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from shlex import quote
from textwrap import wrap
from typing import Final

from msgspec import Struct

from builder.outputs.export.manifest_fields import ManifestFields
from hart.ident import Ident
from hart.target import Target
from hart.version import read_version

ARCHITECTURES: Final = {Target.X86_64_LINUX: "amd64", Target.AARCH64_LINUX: "arm64"}
DEFAULT_MAINTAINER: Final = "Unknown <root@localhost>"
# The Debian package that contains the `stead` command and the supervisor's systemd unit.
STEAD_PACKAGE: Final = "stead"
DEFAULT_DESCRIPTION: Final = (
    "This package was built with Stead and installs under the Stead root directory"
)
# These lintian tags are suppressed because the files under /hab are signed and must remain as they
# were built.
LINTIAN_OVERRIDES: Final = (
    "embedded-library", "file-in-unusual-dir", "interpreter-in-usr-local",
    "library-not-linked-against-libc", "non-standard-toplevel-dir",
    "package-installs-python-pycache-dir", "python3-script-but-no-python3-dep",
    "script-not-executable", "shared-library-is-executable", "shared-library-lacks-prerequisites",
    "shell-script-fails-syntax-check", "unstripped-binary-or-object", "unusual-interpreter",
)  # fmt: skip
COMMON_LICENSE_FILES: Final = {
    "Apache-2.0": "Apache-2.0",
    "GPL-2.0": "GPL-2",
    "GPL-3.0": "GPL-3",
    "BSD-3-Clause": "BSD",
}


class Control(Struct, frozen=True, kw_only=True):
    """The fields of a Debian control file. `depends` uses the control file's syntax."""

    name: str
    version: str
    target: Target
    manifest_fields: ManifestFields  # The description, license and URL from the package's MANIFEST.
    maintainer: str
    summary: str
    depends: tuple[str, ...]
    size: int  # The total size of the files, in bytes.


def release_package_name(ident: Ident) -> str:
    """Return the name of the Debian package for one release."""
    return sanitize_name(f"{ident.origin}-{ident.name}-{ident.version}-{ident.release}")


def service_package_name(ident: Ident) -> str:
    return sanitize_name(f"{ident.origin}-{ident.name}")


def sanitize_name(name: str) -> str:
    """Convert a name to a valid Debian package name."""
    return re.sub(r"[^a-z0-9+.-]", "-", name.lower())


def format_version(ident: Ident) -> str:
    """Return a Debian version that sorts in the same order as Stead's releases.

    A version with a suffix such as `-rc1` is older than the same version without one. The suffix is
    therefore joined with `~`, the only character that Debian sorts before the end of a string. Two
    suffixes of the same version follow Debian's order, which compares embedded numbers numerically
    (Debian Policy 5.6.12).
    """
    parsed = read_version(ident.version or "0")
    extension = re.sub(r"[^A-Za-z0-9.+~]", ".", parsed.extension)
    numbers = parsed.numbers or "0"
    suffix = f"~{extension}" if extension else ""
    return f"{numbers}{suffix}-{ident.release}"


def render_control_file(control: Control) -> bytes:
    synopsis = collapse_whitespace(control.summary)[:70]
    description = (
        collapse_whitespace(control.manifest_fields.description or DEFAULT_DESCRIPTION) + "."
    )
    fields = {
        "Package": control.name,
        "Version": control.version,
        "Architecture": ARCHITECTURES[control.target],
        "Maintainer": control.maintainer or DEFAULT_MAINTAINER,
        "Installed-Size": str((control.size + 1023) // 1024),  # In KiB, rounded up.
        "Depends": ", ".join(dict.fromkeys(control.depends)),
        "Section": "misc",
        "Priority": "optional",
        "Homepage": control.manifest_fields.url,
        "Description": "\n ".join([synopsis, *wrap(description, 78)]),
    }
    return "".join(f"{name}: {value}\n" for name, value in fields.items() if value).encode()


def collapse_whitespace(text: str) -> str:
    return " ".join(text.split()).rstrip(".")


def format_maintainer(text: str) -> str:
    """Format a maintainer as `Name <address>`. Return an empty string if it has no address."""
    match = re.fullmatch(r"\s*(.*?)\s*<([^<>\s]+@[^<>\s]+)>\s*", text)
    if match is None:
        return ""
    name, address = match.groups()
    name = name.replace(",", "") or address
    return f"{name} <{address}>"


def render_changelog(control: Control, time_s: int) -> bytes:
    """Generate changelog.Debian.gz, which Debian requires in every package."""
    date = datetime.fromtimestamp(time_s, UTC).strftime("%a, %d %b %Y %H:%M:%S +0000")
    maintainer = control.maintainer or DEFAULT_MAINTAINER
    text = (
        f"{control.name} ({control.version}) unstable; urgency=medium\n\n  * Exported by Stead.\n\n"
        f" -- {maintainer}  {date}\n"
    )
    return gzip.compress(text.encode(), 9, mtime=0)


def render_overrides(control: Control) -> bytes:
    """Generate the lintian overrides file."""
    return "".join(f"{control.name}: {tag}\n" for tag in LINTIAN_OVERRIDES).encode()


def render_copyright(control: Control, time_s: int) -> bytes:
    """Generate the copyright file from the license that the plan declares."""
    licenses = " and ".join(control.manifest_fields.license.split()) or "unknown"
    common_licenses = [
        COMMON_LICENSE_FILES[name]
        for name in control.manifest_fields.license.split()
        if name in COMMON_LICENSE_FILES
    ]
    references = "".join(f" See /usr/share/common-licenses/{name}.\n" for name in common_licenses)
    license_text = references or " As the authors of the package declare it.\n"
    source = f"Source: {control.manifest_fields.url}\n" if control.manifest_fields.url else ""
    return (
        "Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/\n"
        f"{source}\nFiles: *\n"
        f"Copyright: {datetime.fromtimestamp(time_s, UTC).year} the authors of {control.name}\n"
        f"License: {licenses}\n"
        f"{license_text}"
    ).encode()


def render_release_scripts(root: str, ident: Ident) -> Mapping[str, str]:
    """Return the maintainer scripts for the package of a release.

    Removing the package also deletes the files that its install hook and Python have written to its
    directory.
    """
    package_dir = quote(f"{root}/pkgs/{ident}")
    return {"postrm": render_script(f'if [ "$1" = remove ]; then rm -rf {package_dir}; fi')}


def render_service_scripts(root: str, ident: Ident, users: Sequence[str]) -> Mapping[str, str]:
    """Return the maintainer scripts for the package of a service.

    The scripts load this release on installation and unload the service on removal. Nothing is
    loaded if no supervisor is running.
    """
    name = ident.name
    config = f"{root}/user/{name}/config/user.toml"
    accounts = [
        f"getent passwd {quote(user)} >/dev/null || adduser --quiet --system --group "
        f"--no-create-home --home /nonexistent {quote(user)}"
        for user in users
    ]
    return {
        "postinst": render_script(
            'if [ "$1" = configure ]; then',
            *(f"  {line}" for line in accounts),
            f"  config={quote(config)}",
            '  mkdir -p "${config%/*}"',
            f'  [ -e "$config" ] || [ -L "$config" ] || ln -s {quote(config_file_path(ident))} '
            '"$config"',
            "  if [ -d /run/systemd/system ] || stead sup status >/dev/null 2>&1; then",
            "    stead sup status --wait 60 >/dev/null",
            f"    stead svc load --force {quote(str(ident))}",
            "  else",
            f'    echo "no supervisor is running; when one is: stead svc load {ident}"',
            "  fi",
            "fi",
        ),
        "prerm": render_script(
            'if [ "$1" = remove ] && stead sup status >/dev/null 2>&1; '
            f"then stead svc unload {quote(name)} || true; fi",
        ),
        "postrm": render_script(
            f"config={quote(config)}",
            f'if [ "$1" = purge ] && [ "$(readlink "$config")" = {quote(config_file_path(ident))} '
            ']; then rm -f "$config"; fi',
        ),
    }


def render_supervisor_scripts() -> Mapping[str, str]:
    """Return the maintainer scripts for the `stead` package.

    A running supervisor is upgraded in place, without stopping its services.
    """
    return {
        "postinst": render_script(
            'if [ "$1" = configure ]; then',
            "  getent passwd hab >/dev/null || adduser --quiet --system --group --no-create-home "
            "--home /nonexistent hab",
            "  if stead sup status >/dev/null 2>&1; then",
            "    stead sup upgrade",
            "  elif [ -d /run/systemd/system ]; then",
            "    systemctl daemon-reload",
            "    deb-systemd-helper enable stead.service >/dev/null",
            "    deb-systemd-invoke start stead.service",
            "  else",
            "    deb-systemd-helper enable stead.service >/dev/null || true",
            "  fi",
            "fi",
        ),
        "prerm": render_script(
            'if [ "$1" = remove ] && [ -d /run/systemd/system ]; '
            "then deb-systemd-invoke stop stead.service || true; fi"
        ),
        "postrm": render_script(
            'if [ "$1" = purge ]; then deb-systemd-helper purge stead.service >/dev/null || true; '
            "fi",
            "if [ -d /run/systemd/system ]; then systemctl daemon-reload || true; fi",
        ),
    }


def render_script(*lines: str) -> str:
    return "\n".join(("#!/bin/sh", "set -e", *lines, ""))


def config_file_path(ident: Ident) -> str:
    """Return the path of the conffile in which administrators configure a service."""
    return f"/etc/stead/{ident.name}.toml"


def render_config(ident: Ident, defaults: str) -> bytes:
    """Generate the initial configuration file, which shows the defaults as comments."""
    head = (
        f"# Configuration of {ident.origin}/{ident.name}. Changes take effect when this file is "
        "saved. The defaults are:\n#\n"
    )
    return (head + "".join(f"# {line}".rstrip() + "\n" for line in defaults.splitlines())).encode()
