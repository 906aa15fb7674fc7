"""Decide whether an advisory affects a component, following the OSV specification.

A package matches by its package URL, or by its ecosystem and name. A version matches if the
advisory lists it, or if it is within a range according to the ecosystem's version ordering. Ranges
of Git commits are ignored, because such advisories also list the affected versions.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec import Struct

from builder.outputs.attestations.core.nvd import NVD
from hart.evidence.components import DISTRIBUTION_KINDS, Purl
from hart.evidence.upstream_names import (
    PROJECT_BY_PRODUCT,
    identify_conda_package,
)

# A function that takes an ecosystem and a version, and returns a comparable object.
type VersionParser = Callable[[str, str], Any]
ECOSYSTEMS: Final = {
    "bitnami": "Bitnami",
    "cargo": "crates.io",
    "composer": "Packagist",
    "gem": "RubyGems",
    # Bitnami's list covers servers that are built from source, such as Redis, nginx and PostgreSQL.
    "generic": "Bitnami",
    "golang": "Go",
    "maven": "Maven",
    "npm": "npm",
    "pypi": "PyPI",
}
DISTRIBUTIONS: Final = {  # Keyed by the ID field of os-release.
    "almalinux": "AlmaLinux",
    "chainguard": "Chainguard",
    "alpine": "Alpine",
    "debian": "Debian",
    "mageia": "Mageia",
    "openeuler": "openEuler",
    "redhat": "Red Hat",  # Other tools use this name in package URLs.
    "rhel": "Red Hat",
    "rocky": "Rocky Linux",
    "ubuntu": "Ubuntu",
    "wolfi": "Wolfi",
}
DISTRIBUTION_PURL_PREFIXES: Final = ("pkg:deb/", "pkg:apk/", "pkg:rpm/")
# Captures the Debian release, 12, in a version such as "3.0.11-1~deb12u2".
DEBIAN_RELEASE: Final = re.compile(r"[+~]deb(\d+)u")
RANGE_TYPES: Final = ("SEMVER", "ECOSYSTEM")


class ComponentQuery(Struct, frozen=True):
    """A component, identified in the way that advisory lists identify it.

    `distribution_release` is the release of the Linux distribution, or empty if it is unknown.
    `binary_name` is the name of the binary package. It is needed for distributions where some lists
    use that name and others use the name of the source package.
    """

    purl: str  # The package URL without version and qualifiers.
    ecosystem: str
    name: str
    version: str
    distribution_release: str = ""
    binary_name: str = ""

    @property
    def names(self) -> set[str]:
        return {
            normalize_name(self.ecosystem, name) for name in (self.name, self.binary_name) if name
        }

    @property
    def public_database(self) -> str | None:
        """The name of the public database that is known to cover the component, if any."""
        if self.ecosystem == "Bitnami":
            if self.name in PROJECT_BY_PRODUCT.values():
                return NVD
            return None if self.purl.startswith("pkg:generic/") else "Bitnami"
        is_public = self.ecosystem in (*ECOSYSTEMS.values(), *DISTRIBUTIONS.values())
        return self.ecosystem if is_public else None


def parse_purl(text: str) -> ComponentQuery | None:
    """Parse a package URL into a component to look up. Return None if it has no version."""
    purl = Purl.parse(text)
    kind, name = purl.kind, purl.name
    if not purl.version or not name:
        return None
    if kind in DISTRIBUTION_KINDS:
        return build_distribution_query(purl)
    if kind == "maven":
        name = name.replace("/", ":")
    elif kind == "conda":
        kind, name = identify_conda_package(name, purl.build)
        name = normalize_name(ECOSYSTEMS.get(kind, kind), name)
    elif kind == "generic":
        name = name.rpartition("/")[2]
    return ComponentQuery(purl.base, ECOSYSTEMS.get(kind, kind), name, purl.version)


def build_distribution_query(purl: Purl) -> ComponentQuery:
    distribution, _, binary_name = purl.name.partition("/")
    version, qualifiers = purl.version, purl.qualifiers
    release = qualifiers.get("distro", "").rpartition("-")[2]  # For example, 12 in "debian-12".
    if not release[:1].isdigit():  # The release is a code name, which advisory lists do not use.
        release = ""
    if purl.kind == "rpm":
        if ":" not in version:  # Advisories include the epoch, which defaults to 0.
            version = f"{qualifiers.get('epoch', '0')}:{version}"
    elif not release and (release_match := DEBIAN_RELEASE.search(version)):
        release = release_match[1]
    return ComponentQuery(
        purl.base,
        DISTRIBUTIONS.get(distribution, distribution),
        purl.source or binary_name,
        version,
        release,
        binary_name if purl.kind == "rpm" else "",
    )


class Match(Struct, frozen=True, kw_only=True):
    """An advisory that affects a component. `fixed_version` is empty if there is no fix."""

    advisory: Mapping[str, Any]
    affected_entry: Mapping[str, object]
    fixed_version: str


def match_advisory(
    component: ComponentQuery, advisory: Mapping[str, Any], parse_version: VersionParser
) -> Match | None:
    """Return a Match if the advisory affects the component, and None otherwise.

    Raise ValueError if the versions cannot be compared.
    """
    if advisory.get("withdrawn"):
        return None
    for affected in advisory.get("affected") or ():
        ecosystem = match_ecosystem(component, affected.get("package") or {})
        if ecosystem is None:
            continue
        ranges = affected.get("ranges") or ()
        for version_range in ranges:
            if version_range.get("type") in RANGE_TYPES and is_in_range(
                component.version, version_range, ecosystem, parse_version
            ):
                fixed = find_fixed_version(
                    component.version, [version_range], ecosystem, parse_version
                )
                return Match(advisory=advisory, affected_entry=affected, fixed_version=fixed)
        if component.version in (affected.get("versions") or ()):
            usable = [candidate for candidate in ranges if candidate.get("type") in RANGE_TYPES]
            fixed = find_fixed_version(component.version, usable, ecosystem, parse_version)
            return Match(advisory=advisory, affected_entry=affected, fixed_version=fixed)
    return None


def match_ecosystem(component: ComponentQuery, package: Mapping[str, object]) -> str | None:
    """Return the ecosystem for comparing versions, or None if the package does not match."""
    ecosystem, _, release = str(package.get("ecosystem", "")).partition(":")
    base_purl = Purl.parse(str(package.get("purl", ""))).base
    if base_purl != component.purl:
        # NVD and Bitnami both describe upstream releases, under the same names.
        if ("Bitnami" if ecosystem == NVD else ecosystem) != component.ecosystem:
            return None
        if normalize_name(ecosystem, str(package.get("name", ""))) not in component.names:
            return None
    if not is_for_release(component.distribution_release, release):
        return None
    return ecosystem or component.ecosystem


def is_for_release(release: str, label: str) -> bool:
    """Return whether an advisory's release label covers a distribution release.

    For example, `v3.18` covers `3.18.4`, `Pro:22.04:LTS` covers `22.04`, and `22.03-LTS-SP1` covers
    `22.03`.
    """
    parts = [part.removeprefix("v").partition("-")[0] for part in label.split(":") if part]
    if not release or not parts:
        return True
    return any(f"{release}.".startswith(f"{part}.") for part in parts)


def normalize_name(ecosystem: str, name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower() if ecosystem == "PyPI" else name


def iter_events(range_: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Return an iterator over the kind and version of each event in an OSV range."""
    return (
        (str(kind), str(version))
        for event in range_.get("events") or ()
        for kind, version in event.items()
    )


def is_in_range(
    version: str, range_: Mapping[str, object], ecosystem: str, parse_version: VersionParser
) -> bool:
    """Return whether a version is within an OSV range."""
    current = parse_version(ecosystem, version)
    limits = [limit for kind, limit in iter_events(range_) if kind == "limit"]
    if limits and not any(
        "*" in limit or current < parse_version(ecosystem, limit) for limit in limits
    ):
        return False
    # The special event `introduced: "0"` means that all versions up to the next event are affected.
    vulnerable = ("introduced", "0") in iter_events(range_)
    timeline = [
        (parse_version(ecosystem, boundary), kind)
        for kind, boundary in iter_events(range_)
        if kind != "limit" and (kind, boundary) != ("introduced", "0")
    ]
    # Replay the events in version order. The last one that applies to this version decides.
    for boundary, kind in sorted(timeline, key=lambda event: event[0]):
        if kind == "introduced" and current >= boundary:
            vulnerable = True
        elif (kind == "fixed" and current >= boundary) or (
            kind == "last_affected" and current > boundary
        ):
            vulnerable = False
    return vulnerable


def find_fixed_version(
    version: str,
    ranges: Sequence[Mapping[str, object]],
    ecosystem: str,
    parse_version: VersionParser,
) -> str:
    """Return the lowest later version that has the fix, or an empty string."""
    current = parse_version(ecosystem, version)
    fixes = [
        (parse_version(ecosystem, fixed_version), fixed_version)
        for version_range in ranges
        for kind, fixed_version in iter_events(version_range)
        if kind == "fixed"
    ]
    later_fixes = sorted(
        ((parsed, text) for parsed, text in fixes if parsed > current), key=lambda fix: fix[0]
    )
    return next((text for _, text in later_fixes), "")
