"""Find known vulnerabilities by checking package components against advisories.

A vulnerability that appears in several lists under different IDs is reported once per component.
The univers library compares versions according to the rules of each ecosystem. Only `stead pkg
audit` imports this module.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any, Final, Literal

from msgspec import Struct
from msgspec.structs import replace
from univers import versions

from builder.outputs.attestations.advisory_list import AdvisoryList
from builder.outputs.attestations.core.advisory import (
    DISTRIBUTION_PURL_PREFIXES,
    ComponentQuery,
    Match,
    is_for_release,
    match_advisory,
    match_ecosystem,
    normalize_name,
    parse_purl,
)
from builder.outputs.attestations.core.nvd import NVD, UNCERTAIN
from builder.outputs.attestations.severity import Severity, rate_severity
from hart.evidence.components import Purl
from hart.evidence.version_order import parse_upstream_version

VERSION_CLASSES: Final[dict[str, type[versions.Version]]] = {
    "Alpine": versions.AlpineLinuxVersion,
    "Chainguard": versions.AlpineLinuxVersion,
    "Debian": versions.DebianVersion,
    "Go": versions.GolangVersion,
    "Mageia": versions.RpmVersion,
    "Maven": versions.MavenVersion,
    "NuGet": versions.NugetVersion,
    "Packagist": versions.ComposerVersion,
    "PyPI": versions.PypiVersion,
    "Red Hat": versions.RpmVersion,
    "Rocky Linux": versions.RpmVersion,
    "AlmaLinux": versions.RpmVersion,
    "RubyGems": versions.RubygemsVersion,
    "Ubuntu": versions.DebianVersion,
    "Wolfi": versions.AlpineLinuxVersion,
    "openEuler": versions.RpmVersion,
}  # All other ecosystems use semantic versioning.


@lru_cache(maxsize=100_000)
def parse_version(ecosystem: str, version: str) -> Any:
    """Parse a version into a comparable object, using the rules of its ecosystem.

    Raise ValueError if the version is not valid in that ecosystem.
    """
    if ecosystem == NVD:
        return parse_upstream_version(version)
    try:
        return VERSION_CLASSES.get(ecosystem, versions.SemverVersion)(version)
    except (TypeError, AttributeError, IndexError) as error:
        # For some inputs, univers raises these instead of its own exception.
        raise ValueError(version) from error


class Vulnerability(Struct, frozen=True, kw_only=True):
    """A known vulnerability in a component.

    `fixed` is the first version with a fix, or empty if there is none. `packages` lists the audited
    packages that contain the component.
    """

    id: str
    aliases: tuple[str, ...]
    severity: Severity
    score: float | None
    component: str
    version: str
    fixed: str
    packages: tuple[str, ...]
    summary: str


class Gap(Struct, frozen=True, kw_only=True):
    """A component that the audit could not check, or not against every advisory."""

    component: str
    version: str
    reason: Literal["no-database", "not-covered", "no-version", "undecided"]
    packages: tuple[str, ...]
    database: str | None = None  # The public database that was not given.
    advisories: tuple[str, ...] = ()  # The advisories whose versions could not be compared.
    unclear: bool = False  # Whether the report's `unclear` list names the component.

    def __str__(self) -> str:
        return f"{self.component} {self.version}".strip()


class AuditReport(Struct, frozen=True, kw_only=True):
    """The result of an audit. Each component either counts as `checked` or is among the `gaps`."""

    vulnerabilities: list[Vulnerability]
    checked: int
    gaps: list[Gap]
    advisories: int  # The number of advisories that were scanned.

    @property
    def components(self) -> int:
        return self.checked + len(self.gaps)

    @property
    def unchecked(self) -> list[str]:
        """The components that lack advisories or a comparable version, whatever was given."""
        return sorted({str(gap) for gap in self.gaps if gap.unclear})


def audit(
    components: Mapping[str, Iterable[str]],
    advisory_lists: Iterable[AdvisoryList],
    ignored: Iterable[str] = (),
) -> AuditReport:
    """Check components against advisory lists.

    `components` maps each component's package URL to the packages that contain it. The
    advisories in `ignored` leave no component undecided.
    """
    packages_by_component = _group_packages_by_component(components)
    by_name = _index_by_name(packages_by_component)
    names = frozenset(
        name.encode()
        for component in packages_by_component
        for name in (component.purl, component.name, *component.names)
    )
    vulnerabilities: list[Vulnerability] = []
    undecided: dict[ComponentQuery, set[str]] = {}  # Has a key for each component in an advisory.
    ecosystems: set[str] = set()
    advisory_count = 0
    for advisory_list in advisory_lists:
        for advisory in advisory_list.find_mentioning(names):
            for component in find_candidates(advisory, by_name):
                undecided.setdefault(component, set())
                try:
                    result = match_advisory(component, advisory, parse_version)
                except ValueError:  # The versions cannot be compared.
                    undecided[component].add(advisory["id"])
                    continue
                if result is not None and result.affected_entry.get(UNCERTAIN):
                    undecided[component].add(advisory["id"])
                elif result is not None:
                    vulnerabilities.append(
                        build_vulnerability(result, component, packages_by_component[component])
                    )
        advisory_count += advisory_list.scanned_count
        ecosystems |= advisory_list.ecosystems
    ignored = set(ignored)
    undecided = {component: ids - ignored for component, ids in undecided.items()}
    gaps = [
        gap
        for component, packages in packages_by_component.items()
        if (gap := _find_gap(component, packages, undecided.get(component), ecosystems))
    ]
    unversioned = [
        Gap(
            component=purl.partition("?")[0],
            version="",
            reason="no-version",
            packages=tuple(sorted(packages)),
        )
        for purl, packages in components.items()
        if parse_purl(purl) is None
    ]
    return AuditReport(
        vulnerabilities=sorted(merge_duplicates(vulnerabilities), key=_most_severe_first),
        checked=len(packages_by_component) - len(gaps),
        gaps=sorted(gaps + unversioned, key=str),
        advisories=advisory_count,
    )


def _find_gap(
    component: ComponentQuery, packages: set[str], undecided: set[str] | None, ecosystems: set[str]
) -> Gap | None:
    """Return why a component is unchecked. `undecided` is None if no advisory names it."""
    gap = Gap(
        component=component.name,
        version=component.version,
        reason="not-covered",
        packages=tuple(sorted(packages)),
        unclear=bool(undecided)
        or (
            component.purl.startswith(("pkg:conda/", *DISTRIBUTION_PURL_PREFIXES))
            and component.public_database in (None, NVD)
        ),
    )
    if undecided:
        return replace(gap, reason="undecided", advisories=tuple(sorted(undecided)))
    database = component.public_database
    is_given = any(
        name == database and is_for_release(component.distribution_release, release)
        for name, _, release in (label.partition(":") for label in ecosystems)
    )
    # A registry's database covers all of its packages. Any other covers only what it names.
    is_checked = undecided is not None if database in (None, NVD, "Bitnami") else is_given
    if is_checked:
        return None
    if database and not is_given:
        return replace(gap, reason="no-database", database=database)
    return gap


def _group_packages_by_component(
    packages_by_purl: Mapping[str, Iterable[str]],
) -> dict[ComponentQuery, set[str]]:
    """Parse the package URLs, dropping those without a version and merging equivalent ones."""
    packages_by_component: dict[ComponentQuery, set[str]] = {}
    for purl, packages in packages_by_purl.items():
        if (component := parse_purl(purl)) is not None:
            packages_by_component.setdefault(component, set()).update(packages)
    return packages_by_component


def _index_by_name(components: Iterable[ComponentQuery]) -> dict[str, list[ComponentQuery]]:
    """Index components by each name and package URL under which an advisory may list them."""
    by_name: dict[str, list[ComponentQuery]] = {}
    for component in components:
        for name in {component.purl, *component.names}:
            by_name.setdefault(name, []).append(component)
    return by_name


def _most_severe_first(vulnerability: Vulnerability) -> tuple[int, float, str, str]:
    return (
        -vulnerability.severity,
        -(vulnerability.score or 0),
        vulnerability.component,
        vulnerability.id,
    )


def find_candidates(
    advisory: Mapping[str, Any], by_name: Mapping[str, list[ComponentQuery]]
) -> set[ComponentQuery]:
    """Return the components whose name or package URL appears in an advisory."""
    packages = [affected.get("package") or {} for affected in advisory.get("affected") or ()]
    names = {Purl.parse(str(package.get("purl", ""))).base for package in packages}
    names |= {
        normalize_name(str(package.get("ecosystem", "")), str(package.get("name", "")))
        for package in packages
    }
    return {
        component
        for name in names
        for component in by_name.get(name, ())
        if any(match_ecosystem(component, package) for package in packages)
    }


def build_vulnerability(
    advisory_match: Match, query: ComponentQuery, packages: Iterable[str]
) -> Vulnerability:
    severity, score = rate_severity(advisory_match.advisory, advisory_match.affected_entry)
    advisory = advisory_match.advisory
    description = str(advisory.get("summary") or advisory.get("details") or "")
    summary = description.strip().partition("\n")[0]
    aliases = advisory.get("aliases") or ()
    upstream_ids = advisory.get("upstream") or ()
    return Vulnerability(
        id=advisory["id"],
        aliases=tuple(map(str, (*aliases, *upstream_ids))),
        severity=severity,
        score=score,
        component=query.name,
        version=query.version,
        fixed=advisory_match.fixed_version,
        packages=tuple(sorted(packages)),
        summary=summary[:200],
    )


def merge_duplicates(vulnerabilities: Iterable[Vulnerability]) -> list[Vulnerability]:
    """Merge duplicate vulnerabilities of each component, keeping the highest rating."""
    by_component: dict[tuple[str, str], list[Vulnerability]] = {}
    for vulnerability in sorted(
        vulnerabilities, key=lambda row: (-row.severity, -(row.score or 0), row.id)
    ):
        unique = by_component.setdefault((vulnerability.component, vulnerability.version), [])
        names = {vulnerability.id, *vulnerability.aliases}
        duplicate_index = next(
            (index for index, other in enumerate(unique) if names & {other.id, *other.aliases}),
            None,
        )
        if duplicate_index is None:
            unique.append(vulnerability)
        else:
            packages = {*unique[duplicate_index].packages, *vulnerability.packages}
            unique[duplicate_index] = replace(
                unique[duplicate_index],
                packages=tuple(sorted(packages)),
                fixed=unique[duplicate_index].fixed or vulnerability.fixed,
            )
    return [vulnerability for unique in by_component.values() for vulnerability in unique]
