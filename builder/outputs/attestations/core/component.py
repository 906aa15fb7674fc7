"""Represent the software components of a package and build their package URLs.

A package URL (purl) follows the rules for its type, so that other tools can look up the same
software in their databases. Software that is detected in several ways is merged into one component.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final
from urllib.parse import quote

from msgspec import Struct, field
from msgspec.structs import replace

SEPARATORS: Final = re.compile(r"[-_.]+")
# The purl types whose names must be lowercase.
LOWERCASE_TYPES: Final = frozenset({"pypi", "composer", "deb", "github"})


class Component(Struct, frozen=True, kw_only=True):
    """A piece of software that is listed in an SBOM.

    `purl` may be empty for a file of unknown origin. `hashes` maps CycloneDX algorithm names to
    hexadecimal digests. `detected_by` describes how the component was detected. `development` is
    true if the component was only used to build or test the package.
    """

    name: str
    version: str = ""
    purl: str = ""
    licenses: tuple[str, ...] = ()
    hashes: Mapping[str, str] = field(default_factory=dict)
    detected_by: tuple[str, ...] = ()
    url: str = ""
    development: bool = False

    def with_detection(self, method: str) -> Component:
        return replace(self, detected_by=(method,))

    @property
    def reference(self) -> str:
        """The identifier of the component within one document."""
        return self.purl or f"{self.name}#{next(iter(self.hashes.values()), '')}"


def make_component(
    purl_type: str,
    name: str,
    version: str,
    *,
    licenses: Iterable[str] = (),
    hashes: Mapping[str, str] | None = None,
    detected_by: str = "",
    qualifiers: Mapping[str, str] | None = None,
    development: bool = False,
) -> Component:
    """Create a component that has a package URL.

    `name` includes the namespace, as in `@scope/name`, `group/artifact` or `host/owner/module`.
    """
    url = package_url(purl_type, name, version, qualifiers or {})
    return Component(
        name=name,
        version=version,
        purl=url,
        licenses=tuple(licenses),
        hashes=hashes or {},
        detected_by=(detected_by,) if detected_by else (),
        development=development,
    )


def package_url(
    purl_type: str, name: str, version: str = "", qualifiers: Mapping[str, str] | None = None
) -> str:
    """Build a package URL of the form `pkg:TYPE/NAMESPACE/NAME@VERSION?QUALIFIERS`."""
    if purl_type in LOWERCASE_TYPES:
        name = name.lower()
    if purl_type == "pypi":
        name = SEPARATORS.sub("-", name)
    path = "/".join(quote(part, safe=":") for part in name.split("/") if part)
    version_suffix = f"@{quote(version, safe=':')}" if version else ""
    pairs = [
        f"{key}={quote(value, safe=':/')}"
        for key, value in sorted((qualifiers or {}).items())
        if value
    ]
    query = "?" + "&".join(pairs) if pairs else ""
    return f"pkg:{purl_type}/{path}{version_suffix}{query}"


def merge_components(components: Iterable[Component]) -> list[Component]:
    """Merge the details of duplicate components, and return the components sorted."""
    by_reference: dict[str, Component] = {}
    for component in components:
        existing = by_reference.get(component.reference)
        if existing is not None:
            component = Component(
                name=existing.name,
                version=existing.version,
                purl=existing.purl,
                licenses=existing.licenses or component.licenses,
                hashes={**component.hashes, **existing.hashes},
                detected_by=tuple(dict.fromkeys((*existing.detected_by, *component.detected_by))),
                url=existing.url or component.url,
                development=existing.development and component.development,
            )
        by_reference[component.reference] = component
    return [by_reference[reference] for reference in sorted(by_reference)]
