"""The `stead pkg audit` command, which checks packages against local vulnerability lists."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click
import msgspec

from builder.cli.attestations import parse_ident, verify_attestations
from builder.outputs.attestations.advisory_list import AdvisoryList
from builder.outputs.attestations.conda_contents import list_conda_components
from builder.outputs.attestations.core.component import package_url
from builder.outputs.attestations.core.contents import detect_components
from builder.outputs.attestations.locate import locate_for_file, locate_for_installed
from depot.client.command_options import create_depot_client, depot_options
from depot.client.inventory import Impact, fetch_inventory, find_impact, show_impact
from hart.cli.keys import key_cache
from hart.evidence.components import read_sbom_purls
from hart.file_list import regular_files
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.about import advise_extra
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_rows, warn
from steadlib.cli.options import cache_options, json_option
from steadlib.errors import EXIT_DIFFERS, NotFoundError, SteadError, TrustError, UsageError

if TYPE_CHECKING:
    from builder.outputs.attestations.audit import AuditReport, Gap, Vulnerability

SEVERITIES = ["unknown", "low", "medium", "high", "critical"]
GAP_REASONS = {
    "no-database": "the {database} database was not given with --database",
    "not-covered": "none of the given databases covers them",
    "no-version": "their version is unknown",
    "undecided": "the versions in these advisories must be compared manually",
}


@declare.command(
    "pkg audit",
    "Scan packages for known vulnerabilities, offline",
    synonyms="scan vulnerabilities cve vulns osv",
)
@click.argument("sources", nargs=-1, metavar="[IDENT|FILE]...")
@click.option(
    "-d",
    "--database",
    "databases",
    multiple=True,
    type=click.Path(path_type=Path, exists=True),
    envvar="STEAD_OSV",
    metavar="PATH",
    help=(
        "Vulnerability database: a zip file from osv.dev, an NVD 2.0 feed, or a directory of "
        "those. Can be repeated [default: STEAD_OSV]."
    ),
)
@click.option(
    "--fail-on",
    type=click.Choice(SEVERITIES),
    default="unknown",
    help=(
        "Exit with code 12 if a vulnerability has this severity or higher [default: any severity]."
    ),
)
@click.option(
    "--ignore",
    multiple=True,
    metavar="ID",
    help="Ignore the vulnerability with this ID or alias. Can be repeated.",
)
@click.option("--running", is_flag=True, help="Check all releases that rings report to the depot.")
@depot_options
@cache_options
@json_option
def audit(
    sources: tuple[str, ...],
    databases: tuple[Path, ...],
    fail_on: str,
    ignore: tuple[str, ...],
    root: str | None,
    cache_key_path: str | None,
    url: str | None,
    auth: str | None,
    *,
    running: bool,
    as_json: bool,
) -> int:
    """Find known vulnerabilities in the software that packages contain.

    Pass artifact FILEs, or the IDENTs of installed packages to check together with their
    dependencies. By default, all installed packages are checked.

    Only --running contacts the depot. Download the vulnerability lists first, for example:
    https://osv-vulnerabilities.storage.googleapis.com/PyPI/all.zip

    Native libraries from conda-forge, such as OpenSSL, need the yearly feeds of NVD. The report
    lists each component that the given databases do not cover.
    """
    if running and sources:
        raise UsageError("--running", "checks all reported releases", next="omit IDENT and FILE")
    if not databases:
        example = "https://osv-vulnerabilities.storage.googleapis.com/PyPI/all.zip"
        raise UsageError(
            "stead pkg audit",
            "requires a vulnerability database",
            next=f"download {example}, then use --database all.zip",
        )
    # These modules need optional dependencies, so they are imported only when the command runs.
    try:
        from builder.outputs.attestations.audit import audit as compare
        from builder.outputs.attestations.severity import Severity
    except ModuleNotFoundError as error:
        raise UsageError(
            "stead pkg audit",
            f"needs {error.name}, which is not installed",
            next=advise_extra("audit"),
        ) from error
    # A package URL (purl), such as pkg:pypi/django@5.2, identifies a component.
    packages_by_purl: dict[str, set[str]] = {}
    inventory = fetch_inventory(create_depot_client(url, auth)) if running else None
    for package, purls in (
        inventory.components.items()
        if inventory
        else collect_purls(sources, root, key_cache(root, cache_key_path))
    ):
        for purl in purls:
            packages_by_purl.setdefault(purl, set()).add(package)
    report = compare(packages_by_purl, [AdvisoryList(path) for path in databases], ignore)
    vulnerabilities = [
        vulnerability
        for vulnerability in report.vulnerabilities
        if not {vulnerability.id, *vulnerability.aliases} & set(ignore)
    ]
    lacks_database = any(gap.reason == "no-database" for gap in report.gaps)
    affected = {package for vulnerability in vulnerabilities for package in vulnerability.packages}
    impact = find_impact(inventory, affected) if inventory else None
    show_report(report, vulnerabilities, impact, as_json=as_json)
    if inventory and impact and not as_json:
        show_impact(inventory, impact, is_complete=not report.gaps)
    if (impact and (impact.has_gaps or lacks_database)) or any(
        vulnerability.severity >= Severity[fail_on.upper()] for vulnerability in vulnerabilities
    ):
        return EXIT_DIFFERS
    return 0


def show_report(
    report: AuditReport,
    vulnerabilities: list[Vulnerability],
    impact: Impact | None = None,
    *,
    as_json: bool,
) -> None:
    """Print the report's totals and `vulnerabilities`, which omits the ignored ones."""
    rows = [
        {
            "severity": str(vulnerability.severity),
            "score": vulnerability.score,
            "id": vulnerability.id,
            "component": vulnerability.component,
            "version": vulnerability.version,
            "fixed": vulnerability.fixed or None,  # The version that fixes the vulnerability.
            "packages": list(vulnerability.packages),
            "aliases": list(vulnerability.aliases),
            "summary": vulnerability.summary,
        }
        for vulnerability in vulnerabilities
    ]
    if as_json:
        totals = {
            "components": report.components,
            "advisories": report.advisories,
            "unclear": report.unchecked,
            "checked": report.checked,
            "unchecked": msgspec.to_builtins(report.gaps),
        }
        show_json(totals | {"vulnerabilities": rows} | msgspec.to_builtins(impact or {}))
        return
    summary = (
        f"{report.checked} of {report.components} components checked "
        f"against {report.advisories} advisories"
    )
    table_rows = [
        row | {"fixed": row["fixed"] or "no fix", "packages": ", ".join(vulnerability.packages)}
        for row, vulnerability in zip(rows, vulnerabilities, strict=True)
    ]
    show_rows(
        table_rows,
        ("severity", "id", "component", "version", "fixed", "packages", "summary"),
        as_json=False,
        empty_message=f"{describe_empty_report(report)}: {summary}",
    )
    warn_about_gaps(report.gaps)
    if rows:
        say(f"{len(rows)} known vulnerabilities: {summary}")


def describe_empty_report(report: AuditReport) -> str:
    """Return the verdict for a report without vulnerabilities."""
    if any(gap.reason == "undecided" for gap in report.gaps):
        return "undecided, because some advisories may apply"
    return "no known vulnerabilities" if report.checked else "nothing could be checked"


def warn_about_gaps(gaps: list[Gap]) -> None:
    """Name every unchecked component, with one warning for each reason."""
    names_by_reason: dict[str, list[str]] = {}
    for gap in gaps:
        reason = GAP_REASONS[gap.reason].format(database=gap.database)
        name = f"{gap} ({' '.join(gap.advisories)})" if gap.advisories else str(gap)
        names_by_reason.setdefault(reason, []).append(name)
    for reason, names in sorted(names_by_reason.items()):
        warn(f"{len(names)} not checked, because {reason}: {', '.join(dict.fromkeys(names))}")


def collect_purls(
    sources: tuple[str, ...], root: str | None, keys: KeyCache
) -> Iterator[tuple[str, set[str]]]:
    """Yield each package's ident with the package URLs (purls) of its components."""
    tree = InstalledTree(Root.choose(root, os.environ))
    for source in sources:
        path = Path(source)
        if path.is_file() or path.suffix == ".hart":
            located = locate_for_file(path, tree.root)
            yield str(located.ident), read_sbom_purls(verify_attestations(located, keys))
        else:
            yield from (
                (str(package.ident), scan_installed_package(package, tree, keys))
                for package in tree.closure(tree.get(parse_ident(source)))
            )
    if not sources:
        packages = tree.list()
        if not packages:
            raise NotFoundError(
                f"root {tree.root.path}",
                "has no installed packages",
                next="run stead pkg audit FILE, or use a different --root",
            )
        yield from (
            (str(package.ident), scan_installed_package(package, tree, keys))
            for package in packages
        )


def scan_installed_package(
    package: InstalledPackage, tree: InstalledTree, keys: KeyCache
) -> set[str]:
    """Return the package URLs of the components in an installed package.

    The URLs come from a scan of the package's files and from its SBOM, if it has one.
    """
    package_purl = package_url("generic", str(package.ident.family), str(package.ident.version))
    purls = {package_purl} | {
        component.purl for component in detect_components(package.path, regular_files(package.path))
    }
    purls |= {component.purl for component in list_conda_components(package.path)}
    try:
        located = locate_for_installed(package, tree.root)
        if located is None:
            return purls
        return purls | read_sbom_purls(verify_attestations(located, keys))
    except TrustError:
        raise
    except SteadError:
        # The package's key is not in the cache. The file scan covers everything except sources.
        return purls
