"""Convert records of the National Vulnerability Database (NVD, schema 2.0) to OSV advisories.

A record can state versions in three places: the CPE ranges that NVD's analysts add, often weeks
later or never; the ranges that the reporter submitted; and the description. The first of these that
names a project decides. An entry that is marked UNCERTAIN makes a component count as unchecked.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, TypeAlias

from hart.evidence.upstream_names import PROJECT_BY_PACKAGE, PROJECT_BY_PRODUCT

NVD: Final = "NVD"
UNCERTAIN: Final = "is_uncertain"
# A project and its affected versions, as pairs of a comparison operator and a version. None stands
# for versions that the record does not state in a readable form.
Claim: TypeAlias = tuple[str, Mapping[str, str] | None]
# These projects report a range for each of their series, which NVD's analysts sometimes merge.
PRECISE_REPORTERS: Final = {"openssl-security@openssl.org": "openssl", "cna@python.org": "python"}
CPE_BOUNDS: Final = {
    "versionStartIncluding": ">=",
    "versionStartExcluding": ">",
    "versionEndExcluding": "<",
    "versionEndIncluding": "<=",
}
OTHER_SYSTEMS: Final = ("cpe:2.3:o:microsoft:", "cpe:2.3:o:apple:")
VERSION: Final = re.compile(r"v?(\d+(?:\.\d+)*)[-_.]?([a-z]*)[-_.]?(\d*)")
PRERELEASES: Final = {"dev": -4, "alpha": -3, "a": -3, "beta": -2, "b": -2, "pre": -1, "rc": -1}
COMPARISON: Final = re.compile(r"\s*([<>]=?|=|)\s*(.*?)\s*", re.DOTALL)
DESCRIBED_LIMIT: Final = re.compile(r"\b(before|prior to|through|up to) v?(\d+(?:\.\d+)+[a-z]*)")


def parse_upstream_version(version: str) -> tuple[tuple[int, ...], int, str, int]:
    """Return a sort key, so that 3.0rc1 < 3.0 = 3.0.0 < 3.0.0a < 3.0.0za, as OpenSSL counts."""
    match = VERSION.fullmatch(version.lower())
    if match is None:
        raise ValueError(version)
    numbers = tuple(map(int, re.sub(r"(\.0+)+$", "", match[1]).split(".")))
    letters, count = match[2], match[3]
    if letters in PRERELEASES and (count or len(letters) > 1):
        return numbers, PRERELEASES[letters], "", int(count or 0)
    return numbers, 0, letters, int(count or 0)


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
    if reporter and not record.get("configurations") and not record.get("affected"):
        claims = [(reporter, None)]
    affected = [_build_entry(*claim) for claim in claims]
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
                yield project, {sign: cpe[key] for key, sign in CPE_BOUNDS.items() if key in cpe}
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
    is_readable = all(VERSION.fullmatch(version.lower()) for version in bounds.values())
    return bounds if is_readable and not row.get("changes") else None


def _iter_described_claims(description: str) -> Iterator[Claim]:
    """Read phrases such as "libxml2 before 2.11.7 and 2.12.x before 2.12.5"."""
    project = None
    for match in DESCRIBED_LIMIT.finditer(description):
        words = re.findall(r"[\w.-]+", description[: match.start()].lower())
        names = [word for word in words if not re.match(r"\d|versions?$", word)]
        project = PROJECT_BY_PACKAGE.get(names[-1], project) if names else project
        if project in PROJECT_BY_PRODUCT.values():
            yield str(project), {"<" if match[1] in ("before", "prior to") else "<=": match[2]}
