"""Describe a host's state before Stead is installed, and what the installation would change."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec import Struct

from hart.installed.c_library import OLDEST_GLIBC, is_older, parse_version
from stead.hosts.login import Login
from stead.hosts.replies import Artifact
from steadlib.errors import ConflictError, StorageError, UsageError
from steadlib.limits import GIB, MIB
from supervisor.model.reverse_proxy import WEB_SERVER

# This prefix distinguishes the survey's output from that of login scripts.
OUTPUT_PREFIX: Final = "stead-survey "
# Prints one `stead-survey NAME VALUE` line per fact. `ports` lists the listening TCP ports (state
# 0A) in hexadecimal, and `free` is the number of free blocks followed by the block size.
SURVEY_SCRIPT: Final = r"""
tell() { echo "stead-survey $1 $2"; }
unit=$(systemctl cat stead.service 2>/dev/null)
tell system "$(uname -s)"
tell machine "$(uname -m)"
tell glibc "$(getconf GNU_LIBC_VERSION 2>/dev/null | sed -n 's/^glibc //p')"
tell systemd "$(ls -d /run/systemd/system 2>/dev/null)"
tell release "$(cat /hab/projects/.release 2>/dev/null)"
tell version "$(readlink /hab/bin/stead | sed -n 's|^/hab/pkgs/stead/stead/\([^/]*\)/.*|\1|p')"
tell packages "$(cd /hab/pkgs/stead 2>/dev/null && echo web-server/*/* private-network/*/*)"
tell program "$(echo "$unit" | sed -n 's/^ExecStart=\([^ ]*\).*/\1/p' | tail -n 1)"
tell root "$(echo "$unit" | sed -n 's/^Environment=.*STEAD_ROOT=\([^ ]*\).*/\1/p' | tail -n 1)"
tell habitat "$(ls -d /hab/launcher 2>/dev/null)"
tell services "$(cd /hab/sup/default/specs 2>/dev/null && ls | sed -n 's/\.spec$//p' | xargs)"
tell ports "$(cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | sed -n 's/^ *[0-9]*: [0-9A-F]*:\([0-9A-F]*\) [0-9A-F:]* 0A .*/\1/p' | xargs)"
tell free "$({ stat -f -c '%a %S' /hab || stat -f -c '%a %S' /; } 2>/dev/null)"
"""  # noqa: E501
FIND_NFT_SCRIPT: Final = 'PATH="$PATH:/usr/sbin:/sbin"; command -v nft'
PROGRAM: Final = "/hab/bin/stead"
ARCHITECTURES: Final = ("x86_64", "aarch64")
# The free space, in bytes, needed for the archive, its unpacked files and a first application.
REQUIRED_FREE_BYTES: Final = GIB


def parse_facts(output: str) -> dict[str, str]:
    facts: dict[str, str] = {}
    for line in output.splitlines():
        _, prefix, fact = line.partition(OUTPUT_PREFIX)
        if prefix:
            name, _, value = fact.partition(" ")
            facts[name] = value.strip()
    return facts


class Survey(Struct, frozen=True, kw_only=True):
    """The facts that `SURVEY_SCRIPT` collects about a host.

    `stead_release` is the Stead release that a project command last installed. `program` and `root`
    are the executable and root directory of the `stead` systemd unit, if it exists.
    """

    system: str
    cpu_architecture: str
    has_systemd: bool
    glibc: str = ""  # The version is empty if it is unknown.
    stead_release: str = ""
    stead_version: str = ""
    program_releases: Mapping[str, str] = {}  # The newest reverse proxy and tunnel, by name.
    program_idents: tuple[str, ...] = ()  # All their installed releases.
    program: str = ""
    root: str = ""
    has_habitat: bool = False
    services: tuple[str, ...] = ()
    listening_ports: frozenset[int] = frozenset()
    free_disk_bytes: int = REQUIRED_FREE_BYTES

    @property
    def running_programs(self) -> list[str]:
        return [name for name in self.program_releases if name in self.services]

    @classmethod
    def parse(cls, output: str) -> Survey:
        facts = parse_facts(output)
        free_bytes = REQUIRED_FREE_BYTES  # Assume that there is enough space if it is unknown.
        if facts.get("free"):
            block_count, block_size = facts["free"].split()
            free_bytes = int(block_count) * int(block_size)
        releases: dict[str, str] = {}
        idents = []
        for path in facts.get("packages", "").split():  # A path is NAME/VERSION/RELEASE.
            name, release = path.partition("/")[0], path.rpartition("/")[2]
            if release.isdecimal():
                releases[name] = max(release, releases.get(name, ""))
                idents.append(f"stead/{path}")
        return cls(
            system=facts.get("system", ""),
            cpu_architecture=facts.get("machine", ""),
            has_systemd=bool(facts.get("systemd")),
            glibc=facts.get("glibc", ""),
            stead_release=facts.get("release", ""),
            stead_version=facts.get("version", ""),
            program_releases=releases,
            program_idents=tuple(idents),
            program=facts.get("program", ""),
            root=facts.get("root", ""),
            has_habitat=bool(facts.get("habitat")),
            services=tuple(facts.get("services", "").split()),
            listening_ports=frozenset(int(port, 16) for port in facts.get("ports", "").split()),
            free_disk_bytes=free_bytes,
        )


def check_host_requirements(
    login: Login, survey: Survey, *, runs_services: bool, web: bool
) -> None:
    """Raise an error if a host cannot be set up.

    `runs_services` is true if the host runs services rather than only building. `web` is true if it
    needs the reverse proxy.
    """
    if survey.system != "Linux" or (runs_services and not survey.has_systemd):
        raise UsageError(
            login.label,
            "is not a Linux host with systemd",
            next="see docs/reference/installation.md for other ways to run a supervisor",
        )
    if survey.cpu_architecture and survey.cpu_architecture not in ARCHITECTURES:
        raise UsageError(
            login.label,
            f"has the architecture {survey.cpu_architecture}, which Stead does not support",
            next="use a host with a 64-bit system for x86-64 or arm64",
        )
    if survey.glibc and is_older(survey.glibc, OLDEST_GLIBC) and not survey.stead_release:
        raise UsageError(
            login.label,
            f"has glibc {survey.glibc}, but Stead requires {OLDEST_GLIBC}",
            next="use a system that docs/reference/platforms.md lists",
            needed=OLDEST_GLIBC,
            here=survey.glibc,
        )
    if survey.root not in ("", "/hab"):
        raise ConflictError(
            login.label,
            f"has a supervisor with the root directory {survey.root}, but projects require /hab",
            next="use another host",
        )
    if survey.has_habitat or (survey.services and not survey.program):
        raise ConflictError(
            login.label,
            "has services that belong to a supervisor other than the systemd unit `stead`",
            next="see docs/reference/installation.md and docs/reference/habitat.md",
        )
    if not survey.stead_release and survey.free_disk_bytes < REQUIRED_FREE_BYTES:
        raise StorageError(
            login.label,
            f"has {survey.free_disk_bytes // MIB} MiB of free disk space, but needs "
            f"{REQUIRED_FREE_BYTES // MIB} MiB",
            next=f"ssh {login.ssh_arguments[-1]} df -h",
        )
    used_ports = sorted(survey.listening_ports & {80, 443})
    if web and WEB_SERVER not in survey.services and used_ports:
        cause = f"port {used_ports[0]}, which the reverse proxy needs, is in use by another program"
        raise ConflictError(
            login.label,
            cause,
            next=(
                f"stop that program; to find it: ssh {' '.join(login.ssh_arguments)} sudo ss -ltnp"
            ),
        )


def check_glibc(
    artifacts: Iterable[Artifact], glibc_by_host: Mapping[Login, str], advice: str
) -> None:
    """Raise UsageError if the host with the oldest glibc would refuse one of the packages.

    `advice` says how to build on that host, for which `{login}` stands.
    """
    login, version = min(glibc_by_host.items(), key=lambda item: parse_version(item[1]))
    for artifact in artifacts:
        if is_older(version, artifact.glibc):
            raise UsageError(
                f"package {artifact.ident}",
                f"requires glibc {artifact.glibc}, but {login.label} has {version}",
                next=(
                    "use conda: dependencies in the plan; or install the application's build "
                    f"tools on that host, and {advice.replace('{login}', str(login))}"
                ),
                needed=artifact.glibc,
                here=version,
            )


def describe_changes(survey: Survey, release: str) -> list[str]:
    """Describe how installing `release` would change the host's existing installation."""
    if survey.program not in ("", PROGRAM):
        return [
            (
                f"replace the installed Stead ({survey.program}) with release {release} and update "
                "its systemd unit; services keep running"
            )
        ]
    if survey.stead_release and survey.stead_release < release:
        return [
            (
                f"upgrade Stead and the reverse proxy from release {survey.stead_release} to "
                f"{release}; services keep running"
            )
        ]
    return []
