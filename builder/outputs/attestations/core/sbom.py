"""Build the software bill of materials (SBOM) of a package in the CycloneDX format.

The document is reproducible, because its timestamp is that of the release and its serial number is
a hash of its content.

The CycloneDX library is not used here because importing it takes longer than a small build. The
tests use it to validate the document.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec import Struct

from builder.outputs.attestations.core.component import Component, package_url
from hart.evidence.envelope import compact
from hart.ident import Ident
from steadlib.version import VERSION

SPEC_VERSION: Final = "1.6"
# Licenses that are not listed here are recorded by name, which is always valid, instead of by their
# SPDX identifier.
COMMON_SPDX_IDS: Final = frozenset({
    "0BSD", "AGPL-3.0-only", "AGPL-3.0-or-later", "Apache-2.0", "Artistic-2.0", "BSD-2-Clause",
    "BSD-3-Clause", "BSL-1.0", "CC0-1.0", "EPL-2.0", "GPL-2.0-only", "GPL-2.0-or-later",
    "GPL-3.0-only", "GPL-3.0-or-later", "ISC", "LGPL-2.1-only", "LGPL-2.1-or-later",
    "LGPL-3.0-only", "LGPL-3.0-or-later", "MIT", "MIT-0", "MPL-2.0", "OpenSSL", "PHP-3.01",
    "PostgreSQL", "PSF-2.0", "Python-2.0", "Ruby", "Unicode-3.0", "Unlicense", "Zlib", "curl",
})  # fmt: skip
OPERATORS: Final = frozenset({"AND", "OR", "WITH"})


class PackageInfo(Struct, frozen=True, kw_only=True):
    """The SBOM metadata of the built package or of one of its runtime dependencies."""

    ident: Ident
    licenses: tuple[str, ...] = ()
    dependencies: tuple[Ident, ...] = ()
    description: str = ""
    upstream_url: str = ""


def build_sbom(
    package: PackageInfo,
    target: str,
    dependencies: Sequence[PackageInfo],
    components: Iterable[Component],
) -> dict[str, object]:
    """Build the CycloneDX document for a package.

    `dependencies` lists all installed packages that it needs at run time.
    """
    component_list = list(components)
    main_component = format_package(package, "application")
    main_component["properties"].append({"name": "stead:target", "value": target})
    content: dict[str, Any] = {
        "version": 1,
        "metadata": {
            "timestamp": format_timestamp(str(package.ident.release)),
            "tools": {"components": [{"type": "application", "name": "stead", "version": VERSION}]},
            "component": main_component,
        },
        "components": [format_package(item, "library") for item in dependencies]
        + [format_component(item) for item in component_list],
        "dependencies": [
            {
                "ref": str(package.ident),
                "dependsOn": sorted_unique(
                    [*map(str, package.dependencies), *(part.reference for part in component_list)]
                ),
            },
            *(
                {
                    "ref": str(dependency.ident),
                    "dependsOn": sorted_unique(map(str, dependency.dependencies)),
                }
                for dependency in dependencies
            ),
        ],
    }
    return {
        "bomFormat": "CycloneDX",
        "specVersion": SPEC_VERSION,
        "serialNumber": derive_serial_number(compact(content)),
        **content,
    }


def format_package(package: PackageInfo, kind: str) -> dict[str, Any]:
    """Return the CycloneDX component for a Stead package."""
    ident = package.ident
    entry: dict[str, Any] = {
        "type": kind,
        "bom-ref": str(ident),
        "group": ident.origin,
        "name": ident.name,
        "version": ident.version,
        "purl": package_url("generic", str(ident.family), str(ident.version)),
    }
    if package.description:
        entry["description"] = package.description
    if package.licenses:
        entry["licenses"] = format_licenses(package.licenses)
    if package.upstream_url.startswith(("https://", "http://")):
        entry["externalReferences"] = [{"type": "website", "url": package.upstream_url}]
    return entry | {"properties": [{"name": "stead:ident", "value": str(ident)}]}


def format_component(component: Component) -> dict[str, object]:
    """Return the CycloneDX component for software that a package contains or was built from."""
    entry: dict[str, Any] = {
        "type": "library" if component.purl else "file",
        "bom-ref": component.reference,
        "name": component.name,
    }
    if component.version:
        entry["version"] = component.version
    if component.development:
        entry["scope"] = "excluded"
    if component.hashes:
        entry["hashes"] = [
            {"alg": name, "content": value} for name, value in sorted(component.hashes.items())
        ]
    if component.licenses:
        entry["licenses"] = format_licenses(component.licenses)
    if component.purl:
        entry["purl"] = component.purl
    if component.url:
        entry["externalReferences"] = [{"type": "distribution", "url": component.url}]
    return entry | {
        "properties": [{"name": "stead:found", "value": value} for value in component.detected_by]
    }


def format_licenses(texts: Sequence[str]) -> list[dict[str, object]]:
    """Convert licenses to CycloneDX entries, using SPDX identifiers for known ones.

    CycloneDX allows a license expression only if it is the sole entry.
    """
    if len(texts) == 1 and OPERATORS & set(texts[0].split()):
        return [{"expression": texts[0]}]
    return [
        {"license": {"id" if text in COMMON_SPDX_IDS else "name": text}}
        for text in dict.fromkeys(texts)
    ]


def format_timestamp(release: str) -> str:
    """Convert a release timestamp to the RFC 3339 format."""
    year = release[:4]
    month, day, hour, minute, second = (release[offset : offset + 2] for offset in range(4, 14, 2))
    return f"{year}-{month}-{day}T{hour}:{minute}:{second}Z"


def derive_serial_number(content: bytes) -> str:
    """Derive a version 8 UUID (RFC 9562) from the content of a document."""
    digest = bytearray(hashlib.sha256(content).digest()[:16])
    digest[6] = 0x80 | digest[6] & 0x0F  # Set the version to 8.
    digest[8] = 0x80 | digest[8] & 0x3F  # Set the variant bits to 10.
    text = digest.hex()
    return f"urn:uuid:{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"


def sorted_unique(references: Iterable[object]) -> list[str]:
    return sorted(set(map(str, references)))
