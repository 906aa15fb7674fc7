"""Convert records of the National Vulnerability Database (NVD, schema 2.0) to OSV advisories.

A record can state versions in three places: the CPE ranges that NVD's analysts add, often weeks
later or never; the ranges that the reporter submitted; and the description. The first of these that
names a project decides. An entry that is marked UNCERTAIN makes a component count as unchecked.

A single version is ambiguous. Some reporters, such as Node.js, name only the last affected release
of each series, and the analysts copy that. The releases before it are therefore uncertain, unless
the record also names a release with the same first two numbers.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from hart.evidence.upstream_names import PROJECT_BY_PACKAGE, PROJECT_BY_PRODUCT
from hart.evidence.version_order import parse_upstream_version

NVD: Final = "NVD"
UNCERTAIN: Final = "is_uncertain"
# A project and its affected versions, as pairs of a comparison operator and a version. None stands
# for versions that the record does not state in a readable form.
type Claim = tuple[str, Mapping[str, str] | None]
# These projects report a range for each of their series, which NVD's analysts sometimes merge.
PRECISE_REPORTERS: Final = {"openssl-security@openssl.org": "openssl", "cna@python.org": "python"}
# These reporters also cover other products, so their records must mention the project.
BROAD_REPORTERS: Final = {
    "f5sirt@f5.com": ("nginx", "nginx"),
    "support@hackerone.com": ("node", "node.js"),
    "f86ef6dc-4d3a-42ad-8f28-e6d5547a5007": ("postgresql", "postgresql"),
}
# The series of these projects have two numbers, as in Python 3.12. Others have one.
MINOR_SERIES_PROJECTS: Final = {"haproxy", "openssl", "php", "python", "redis", "ruby"}
CPE_BOUNDS: Final = {
    "versionStartIncluding": ">=",
    "versionStartExcluding": ">",
    "versionEndExcluding": "<",
    "versionEndIncluding": "<=",
}
OTHER_SYSTEMS: Final = ("cpe:2.3:o:microsoft:", "cpe:2.3:o:apple:")
# A release or a prerelease. Other texts, such as "1.2-1.4" and "1.x", may mean several versions.
VERSION: Final = re.compile(r"v?\d+(?:\.\d+)*(?!\.x)[-_.]?[a-z]*[-_.]?\d*")
COMPARISON: Final = re.compile(r"\s*([<>]=?|=|)\s*(.*?)\s*", re.DOTALL)
DESCRIBED_LIMIT: Final = re.compile(r"\b(before|prior to|through|up to) v?(\d+(?:\.\d+)+[a-z]*)")


def convert_record(record: Mapping[str, Any]) -> dict[str, Any] | None:
    """Return a record as an OSV advisory, or None if it concerns none of the known projects."""
    if record.get("vulnStatus") == "Rejected":
        return None
    texts = (row["value"] for row in record.get("descriptions", ()) if row["lang"] == "en")
    description = " ".join(next(texts, "").split())
    first, second = list(_iter_cpe_claims(record)), list(_iter_reported_claims(record))
    reporter = PRECISE_REPORTERS.get(record.get("sourceIdentifier", ""))
    if reporter and all(row[1] for row in second):
        first, second = second, first
    decided = {project for project, _ in first}
    claims = first + [claim for claim in second if claim[0] not in decided]
    if not record.get("configurations") and not record.get("affected"):
        subject = reporter or _find_mentioned_project(record, description)
        claims = [(subject, None)] if subject else []
    affected = [_build_entry(*claim) for claim in claims]
    affected += [_build_entry(*claim) | {UNCERTAIN: True} for claim in _iter_doubts(claims)]
    if not affected and not record.get("configurations"):
        affected = [
            _build_entry(*claim) | {UNCERTAIN: True}
            for claim in _iter_described_claims(description)
        ]
        # A distribution may name only its own package, whose versions differ from the project's.
        products = (
            row for report in record.get("affected", ()) for row in report.get("affectedData", ())
        )
        projects = {PROJECT_BY_PACKAGE.get(product.get("packageName")) for product in products}
        affected = affected or [_build_entry(name, None) for name in sorted(filter(None, projects))]
    if not affected or _is_for_other_systems(record):
        return None
    affected.sort(key=lambda entry: entry[UNCERTAIN])  # The first entry that matches decides.
    severity = [
        {"type": f"CVSS_V{data['version'][0]}", "score": data["vectorString"]}
        for metrics in record.get("metrics", {}).values()
        for metric in metrics
        if (data := metric.get("cvssData"))
    ]
    return {"id": record["id"], "summary": description, "affected": affected, "severity": severity}


def _find_mentioned_project(record: Mapping[str, Any], description: str) -> str | None:
    """Return the project of the record's reporter, if the description mentions it."""
    project, word = BROAD_REPORTERS.get(record.get("sourceIdentifier", ""), (None, ""))
    return project if word in description.lower() else None


def _build_entry(project: str, bounds: Mapping[str, str] | None) -> dict[str, Any]:
    is_uncertain = not bounds
    bounds = bounds or {}
    events = [{"introduced": bounds.get("=") or bounds.get(">=") or bounds.get(">") or "0"}]
    if "<" in bounds:
        events.append({"fixed": bounds["<"]})
    elif last := bounds.get("=") or bounds.get("<="):
        events.append({"last_affected": last})
    if ">" in bounds:  # OSV has no exclusive start, so the range starts at the next sort key.
        events[0]["introduced"] += "-1"
    return {
        "package": {"ecosystem": NVD, "name": project},
        "ranges": [{"type": "ECOSYSTEM", "events": events}],
        UNCERTAIN: is_uncertain,
    }


def _iter_doubts(claims: Sequence[Claim]) -> Iterator[Claim]:
    """Yield the releases that precede an isolated single version in its series."""
    versions_by_minor: dict[tuple[str, tuple[int, ...]], set[str]] = {}
    for project, bounds in claims:
        for version in filter(VERSION.fullmatch, (bounds or {}).values()):
            versions_by_minor.setdefault((project, _get_minor(version)), set()).add(version)
    for project, bounds in claims:
        last = _get_single_version(bounds or {})
        if last and versions_by_minor.get((project, _get_minor(last))) == {last}:
            series = _get_minor(last)[: 2 if project in MINOR_SERIES_PROJECTS else 1]
            yield project, {">=": ".".join(map(str, series)), "<": last}


def _get_minor(version: str) -> tuple[int, ...]:
    return (*parse_upstream_version(version).numbers, 0)[:2]


def _get_single_version(bounds: Mapping[str, str]) -> str | None:
    """Return the only version within the bounds, or None if there are more."""
    is_single = bounds.keys() in ({"="}, {">=", "<="}) and len(set(bounds.values())) == 1
    return next(iter(bounds.values())) if is_single else None


def _list_cpes(configuration: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    nodes = (node for node in configuration.get("nodes", ()) if not node.get("negate"))
    return [cpe for node in nodes for cpe in node.get("cpeMatch", ())]


def _is_for_other_systems(record: Mapping[str, Any]) -> bool:
    """Return whether each vulnerable configuration requires Windows or macOS."""
    platforms = [
        [cpe["criteria"] for cpe in _list_cpes(configuration) if not cpe["vulnerable"]]
        for configuration in record.get("configurations", ())
    ]
    return bool(platforms) and all(
        names and all(name.startswith(OTHER_SYSTEMS) for name in names) for names in platforms
    )


def _iter_cpe_claims(record: Mapping[str, Any]) -> Iterator[Claim]:
    for configuration in record.get("configurations", ()):
        for cpe in _list_cpes(configuration):
            vendor, product, version, update = cpe["criteria"].split(":")[3:7]
            project = PROJECT_BY_PRODUCT.get(f"{vendor}:{product}")
            if project is None or not cpe["vulnerable"]:
                continue
            if version in ("*", "-"):
                bounds = {sign: cpe[key] for key, sign in CPE_BOUNDS.items() if key in cpe}
                yield project, bounds if _is_readable(bounds) else None
            else:
                version += "" if update in ("*", "-") else f"-{update}"
                if VERSION.fullmatch(version):  # No readable version equals an unreadable one.
                    yield project, {"=": version}


def _iter_reported_claims(record: Mapping[str, Any]) -> Iterator[Claim]:
    for report in record.get("affected", ()):
        for product in report.get("affectedData", ()):
            if (project := _find_project(product)) is None:
                continue
            rows = [row for row in product.get("versions", ()) if row.get("versionType") != "git"]
            if not rows or product.get("defaultStatus") == "affected":
                yield project, None
            for row in rows:
                if row.get("status") == "affected" or row.get("changes"):
                    yield project, _read_bounds(row)


def _find_project(product: Mapping[str, Any]) -> str | None:
    vendor, name = (
        (text or "n/a").lower().replace(" ", "_")
        for text in (product.get("vendor"), product.get("product") or product.get("packageName"))
    )
    if vendor in ("n/a", name):
        project = PROJECT_BY_PACKAGE.get(name)
        return project if project in PROJECT_BY_PRODUCT.values() else None
    return PROJECT_BY_PRODUCT.get(f"{vendor}:{name}")


def _read_bounds(row: Mapping[str, Any]) -> dict[str, str] | None:
    """Read a range from its fields, or from a text such as ">= 1.6.0, < 1.6.51"."""
    start = row.get("version", "")
    if end := row.get("lessThan") or row.get("lessThanOrEqual"):
        sign = "<" if row.get("lessThan") else "<="
        # Some reporters repeat the fixed version where they mean "all earlier versions".
        if start in ("*", "unspecified") or (sign, start) == ("<", end):
            start = "0"
        bounds = {">=": start.removesuffix(".*")} | ({} if end == "*" else {sign: end})
    else:
        matches = [match for text in start.split(",") if (match := COMPARISON.fullmatch(text))]
        bounds = {match[1] or "=": match[2] for match in matches}
        if len(bounds) < len(matches):
            return None
    return bounds if _is_readable(bounds) and not row.get("changes") else None


def _is_readable(bounds: Mapping[str, str]) -> bool:
    return all(VERSION.fullmatch(version.lower()) for version in bounds.values())


def _iter_described_claims(description: str) -> Iterator[Claim]:
    """Read phrases such as "libxml2 before 2.11.7 and 2.12.x before 2.12.5"."""
    project = None
    for match in DESCRIBED_LIMIT.finditer(description):
        words = re.findall(r"[\w.-]+", description[: match.start()].lower())
        names = [word for word in words if not re.match(r"\d|versions?$", word)]
        project = PROJECT_BY_PACKAGE.get(names[-1], project) if names else project
        if project in PROJECT_BY_PRODUCT.values():
            yield str(project), {"<" if match[1] in ("before", "prior to") else "<=": match[2]}
