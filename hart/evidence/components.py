"""Read the components of an SBOM, and select them by name and version.

A component is identified by its package URL (purl), such as `pkg:conda/openssl@3.5.0`.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Mapping
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, unquote

from hart.evidence.bundle import Evidence
from hart.evidence.envelope import Kind
from hart.evidence.upstream_names import PROJECT_BY_PACKAGE, identify_conda_package
from hart.evidence.version_order import is_version, parse_upstream_version
from steadlib.errors import UsageError

UNLISTED: Final = "pkg:generic/unlisted-packages"  # This entry marks an incomplete SBOM.
OPERATORS: Final = {
    "<": operator.lt,
    "<=": operator.le,
    "=": operator.eq,
    "==": operator.eq,
    ">=": operator.ge,
    ">": operator.gt,
}
BOUND: Final = re.compile(r"([<>=]=?)((?:\d+:|v)?\d{1,30}(?:\.\d{1,30})*[\w.+~-]*)")
SELECTOR: Final = re.compile(r"(?:(?P<kind>[a-z]+):)?(?P<name>[\w@][\w./+-]*)(?P<bounds>[<>=].*)?")
DISTRIBUTION_KINDS: Final = ("apk", "deb", "rpm")
KINDS: Final = (
    *DISTRIBUTION_KINDS,
    "cargo",
    "composer",
    "conda",
    "gem",
    "generic",
    "golang",
    "maven",
    "npm",
    "pypi",
)
BUILD_SUFFIX: Final = re.compile(r"(?i)(?:\+|[.~-](?:dfsg|final|release|jre)).*")


class Purl(NamedTuple):
    """A package URL. `base` is its text without the version and the qualifiers."""

    base: str
    kind: str
    name: str
    version: str
    qualifiers: Mapping[str, str]

    @classmethod
    def parse(cls, text: str) -> Purl:
        path, _, query = text.partition("#")[0].partition("?")
        base, separator, version = path.rpartition("@")
        if not separator or base.endswith("/"):  # The @ starts a scope, as in npm/@babel/core.
            base, version = path, ""
        kind, _, name = base.removeprefix("pkg:").partition("/")
        return cls(base, kind, unquote(name), unquote(version), dict(parse_qsl(query)))

    @property
    def source(self) -> str:
        """The source package, such as openssl for Debian's libssl3, or "" if it is not named."""
        return re.sub(r"@.*|-[^-]+-[^-]+\.src\.rpm", "", self.qualifiers.get("upstream", ""))

    @property
    def build(self) -> str:
        """The build string of a conda package."""
        return self.qualifiers.get("build", "")

    def __str__(self) -> str:
        return f"{self.kind}:{self.name} {self.version}"


class Selector(NamedTuple):
    """A search such as `conda:openssl>=3.5,<3.5.1`."""

    kind: str
    name: str
    bounds: list[tuple[str, str]]

    @classmethod
    def parse(cls, text: str) -> Selector:
        match = SELECTOR.fullmatch(re.sub(r" *([<>=,]+) *", r"\1", text))
        bounds = match["bounds"].split(",") if match and match["bounds"] else []
        is_valid = all(map(BOUND.fullmatch, bounds)) and not re.search(r"/[\d.]+$", text)
        signs = [bound[:1] for bound in bounds]
        if is_valid and len(bounds) > 1:  # The range must not be empty.
            upper, *_, lower = (
                parse_upstream_version(bound.lstrip("<=>")) for bound in sorted(bounds)
            )
            is_valid = sorted(signs) == ["<", ">"] and lower < upper
        if not (match and is_valid) or match["kind"] not in (None, *KINDS):
            raise UsageError(
                text,
                "is not a component with an optional type and one version range",
                next=f"write it like 'conda:openssl>=3.5,<3.5.1'; types: {', '.join(KINDS)}",
            )
        return cls(match["kind"] or "", _normalize(match["name"]), BOUND.findall(",".join(bounds)))

    def has_name_of(self, purl: Purl) -> bool:
        base = purl.name.rpartition("/")[2]
        kinds, names = ["", purl.kind], [purl.name, base, base.removeprefix("lib"), purl.source]
        if purl.kind == "conda":
            kind, name = identify_conda_package(purl.name, purl.build)
            kinds, names = [*kinds, kind], [*names, name]
        elif purl.kind in DISTRIBUTION_KINDS:  # Their names can end with a series: python3.11.
            name = re.sub(r"[\d.-]+$", "", purl.source or base)
            names += [name, PROJECT_BY_PACKAGE.get(name, name), base.removeprefix("python3-")]
        return self.kind in kinds and self.name in map(_normalize, names)

    def matches(self, purl: Purl) -> bool:
        """Return whether a component is selected. An unreadable version is in every range."""
        if not self.has_name_of(purl):
            return False
        for symbol, bound in self.bounds:
            version = purl.version if {*"+-"} & {*bound} else BUILD_SUFFIX.sub("", purl.version)
            if purl.kind in DISTRIBUTION_KINDS and "-" not in bound:
                version = re.split("[-+]", version)[0]  # Compare without the revision.
            if not is_version(version):
                continue
            if not OPERATORS[symbol](*map(parse_upstream_version, (version, bound))):
                return False
        return True


def _normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def read_sbom_purls(attestations: Evidence) -> set[str]:
    """Return the URLs of a package and of the components that it needs at run time."""
    entries = []
    for statement in attestations.of(Kind.SBOM):
        metadata, components = map(statement.predicate.get, ("metadata", "components"))
        entries += [metadata.get("component")] if isinstance(metadata, dict) else []
        entries += components if isinstance(components, list) else []
    return {
        str(entry["purl"])
        for entry in entries
        if isinstance(entry, dict) and entry.get("purl") and entry.get("scope") != "excluded"
    }
