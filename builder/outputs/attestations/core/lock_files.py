"""Convert the packages in lock files to SBOM components.

Packages that a lock file marks as development dependencies are recorded as excluded from the built
package. The following are also recorded as excluded, unless they are detected in the built package
itself:

- Java and Go packages, because their lock files also list build and test dependencies.
- Platform-specific npm packages.

In all of these cases, the component's `development` flag is what marks it as excluded.
"""

from __future__ import annotations

import base64
import binascii
import json
import re
import tomllib
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import PurePosixPath
from typing import Any, Final

from msgspec.structs import replace

from builder.outputs.attestations.core.component import Component, make_component
from builder.outputs.attestations.core.contents import parse_licenses
from hart.config import commented_json

# For example: flask==3.0.0 --hash=sha256:HASH
PINNED_REQUIREMENT: Final = re.compile(
    r"(?P<name>[\w.-]+)==(?P<version>[\w.!+]+).*?--hash=sha256:(?P<sha256>[0-9a-f]{64})"
)
# For example: golang.org/x/text v0.14.0 h1:HASH
GO_SUM_LINE: Final = re.compile(r"(?P<name>\S+) (?P<version>v[^\s/]+) h1:\S+")
# For example: HASH  org/slf4j/slf4j-api/2.0.9/slf4j-api-2.0.9.jar
MAVEN_LOCK_LINE: Final = re.compile(
    r"(?P<sha256>[0-9a-f]{64})  (?P<group>.+)/(?P<name>[^/]+)/(?P<version>[^/]+)/[^/]+\.jar"
)
# For example: org.slf4j:slf4j-api:2.0.9=compileClasspath,runtimeClasspath
GRADLE_LOCK_LINE: Final = re.compile(
    r"(?P<group>[^:#=]+):(?P<name>[^:]+):(?P<version>[^=]+)=(?P<places>.*)"
)
# For example, after four spaces: nokogiri (1.16.0-x86_64-linux)
GEMFILE_LOCK_LINE: Final = re.compile(r"    (?P<name>[\w.-]+) \((?P<version>\d[^-)]*)(?:-[^)]*)?\)")
# For example, after two spaces: '@babel/core@7.24.0':
PNPM_PACKAGE_KEY: Final = re.compile(
    r"  '?/?(?P<name>@?[^@'\s]+?)[@/](?P<version>\d[^'():_\s]*)[^:]*:"
)
# For example, after two spaces: version "1.2.3"
YARN_VERSION: Final = re.compile(r'  version:? "?([^"\s]+)"?')
# For example: @types/node@20.1.0
DENO_PACKAGE_KEY: Final = re.compile(r"(?P<name>@?[^@]+)@(?P<version>[^_]+)")
INTEGRITY: Final = re.compile(r"sha512-[\w+/]+=*")
# The keys that mark an npm package as platform-specific.
PLATFORM_KEYS: Final = frozenset({"os", "cpu", "libc"})
ALGORITHMS: Final = {"sha1": "SHA-1", "sha256": "SHA-256", "sha384": "SHA-384", "sha512": "SHA-512"}


def parse_lock_file(path: str, text: str) -> list[Component]:
    """Return the components that a lock file lists.

    Parse errors are ignored, because the build has already accepted the file.
    """
    name = PurePosixPath(path).name
    reader = next(
        (reader for pattern, reader in READERS.items() if fnmatchcase(name, pattern)), None
    )
    parsed: list[Component] = []
    if reader is not None:
        with suppress(ValueError, KeyError, TypeError, AttributeError, IndexError, RecursionError):
            for component in reader(text):
                # Append one at a time, to keep the results that precede a parse error.
                parsed.append(component.with_detection(f"lock file {path}"))  # noqa: PERF401
    return parsed


def parse_requirements(text: str) -> Iterator[Component]:
    """Parse the list of fetched Python packages, a requirements file with one hash each."""
    for match in PINNED_REQUIREMENT.finditer(text):
        yield make_component(
            "pypi", match["name"], match["version"], hashes={"SHA-256": match["sha256"]}
        )


def parse_npm_lock(text: str) -> Iterator[Component]:
    data = json.loads(text)
    rows = data["packages"].items() if "packages" in data else iter_nested_packages(data)
    for location, row in rows:
        if location and row.get("version") and not row.get("link"):
            name = row.get("name") or location.rpartition("node_modules/")[2]
            yield make_component(
                "npm",
                name,
                row["version"],
                licenses=parse_licenses(row),
                hashes=parse_integrity(row.get("integrity", "")),
                development=bool(row.get("dev")) or not PLATFORM_KEYS.isdisjoint(row),
            )


def iter_nested_packages(data: Mapping[str, Any]) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield the packages in the nested lock file format of npm 5 and 6."""
    for name, row in (data.get("dependencies") or {}).items():
        yield name, row
        yield from iter_nested_packages(row)


def parse_pnpm_lock(text: str) -> Iterator[Component]:
    # The section ends at the next line that isn't indented.
    section = re.search(r"^packages:\n(.*?)(?=^\S|\Z)", text, re.MULTILINE | re.DOTALL)
    for block in (section[1] if section else "").split("\n\n"):
        if match := PNPM_PACKAGE_KEY.match(block.lstrip("\n")):
            # The package is a development dependency or is specific to one platform.
            development = (
                re.search(r"^    (?:dev: true$|(?:os|cpu|libc): )", block, re.MULTILINE) is not None
            )
            yield make_component(
                "npm",
                match["name"],
                match["version"],
                hashes=find_integrity_hash(block),
                development=development,
            )


def parse_yarn_lock(text: str) -> Iterator[Component]:
    """Parse a yarn.lock in the format of Yarn 1 or of a later version."""
    for block in text.split("\n\n"):
        # The first line looks like `"@scope/name@^1.0.0":`, so a leading "@" belongs to the name.
        head = next(
            (line for line in block.splitlines() if line and line[0] not in "# "), ""
        ).lstrip('"')
        version = YARN_VERSION.search(block)
        if "@" in head[1:] and version is not None and "@workspace:" not in block:
            yield make_component(
                "npm", head[: head.index("@", 1)], version[1], hashes=find_integrity_hash(block)
            )


def parse_bun_lock(text: str) -> Iterator[Component]:
    for entry in commented_json.loads(text, thing="bun.lock")["packages"].values():
        # An entry is a list that starts with "NAME@VERSION" and ends with the integrity hash.
        name, _, version = str(entry[0]).rpartition("@")
        if name and ":" not in version:  # A colon indicates a local directory or a Git dependency.
            is_platform_specific = any(
                not PLATFORM_KEYS.isdisjoint(item) for item in entry if isinstance(item, dict)
            )
            yield make_component(
                "npm",
                name,
                version,
                hashes=parse_integrity(str(entry[-1])),
                development=is_platform_specific,
            )


def parse_deno_lock(text: str) -> Iterator[Component]:
    data = json.loads(text)
    for kind in ("npm", "jsr"):
        for key, row in (data.get(kind) or {}).items():
            if match := DENO_PACKAGE_KEY.match(key):  # The rest of the key lists peer dependencies.
                hashes: dict[str, str] = {}
                if integrity := row.get("integrity", ""):
                    # JSR packages have a plain SHA-256 hash instead of an npm integrity value.
                    hashes = parse_integrity(integrity) or {"SHA-256": integrity}
                yield make_component(kind, match["name"], match["version"], hashes=hashes)


def parse_cargo_lock(text: str) -> Iterator[Component]:
    for row in tomllib.loads(text).get("package", []):
        if "source" in row:  # An entry without a source is the application itself.
            yield make_component(
                "cargo",
                row["name"],
                row["version"],
                hashes={"SHA-256": row["checksum"]} if "checksum" in row else {},
            )


def with_license(crate: Component, manifest: str) -> Component:
    """Return a crate with the license from its Cargo.toml, which Cargo.lock omits."""
    match = re.search(r'^license = "([^"]+)"', manifest, re.MULTILINE)
    return replace(crate, licenses=(match[1].replace("/", " OR "),)) if match else crate


def parse_go_sum(text: str) -> Iterator[Component]:
    for match in map(GO_SUM_LINE.fullmatch, text.splitlines()):
        if match is not None:
            yield make_component("golang", match["name"], match["version"], development=True)


def parse_maven_lock(text: str) -> Iterator[Component]:
    for match in map(MAVEN_LOCK_LINE.fullmatch, text.splitlines()):
        if match is not None:
            name = f"{match['group'].replace('/', '.')}/{match['name']}"
            yield make_component(
                "maven",
                name,
                match["version"],
                hashes={"SHA-256": match["sha256"]},
                development=True,
            )


def parse_gradle_lock(text: str) -> Iterator[Component]:
    for match in map(GRADLE_LOCK_LINE.fullmatch, text.splitlines()):
        if match is not None:
            # The `places` group lists the Gradle configurations that use the package.
            development = "runtimeClasspath" not in match["places"].split(",")
            yield make_component(
                "maven",
                f"{match['group']}/{match['name']}",
                match["version"],
                development=development,
            )


def parse_gemfile_lock(text: str) -> Iterator[Component]:
    """Parse the GEM and GIT sections of a Gemfile.lock.

    The PATH section is skipped because it lists the application's own gems.
    """
    sections = re.findall(r"^(?:GEM|GIT)\n(.*?)(?=^\S|\Z)", text, re.MULTILINE | re.DOTALL)
    for match in map(GEMFILE_LOCK_LINE.fullmatch, "".join(sections).splitlines()):
        if match is not None:
            yield make_component("gem", match["name"], match["version"])


def parse_composer_lock(text: str) -> Iterator[Component]:
    data = json.loads(text)
    for key in ("packages", "packages-dev"):
        for row in data.get(key, []):
            version = row["version"].removeprefix("v")
            yield make_component(
                "composer",
                row["name"],
                version,
                licenses=parse_licenses(row),
                development=key == "packages-dev",
            )


READERS: Final[dict[str, Callable[[str], Iterator[Component]]]] = {
    "package-lock.json": parse_npm_lock,
    "npm-shrinkwrap.json": parse_npm_lock,
    "pnpm-lock.yaml": parse_pnpm_lock,
    "yarn.lock": parse_yarn_lock,
    "bun.lock": parse_bun_lock,
    "deno.lock": parse_deno_lock,
    "Cargo.lock": parse_cargo_lock,
    "go*.sum": parse_go_sum,
    "maven.lock": parse_maven_lock,
    "*gradle.lockfile": parse_gradle_lock,
    "Gemfile.lock": parse_gemfile_lock,
    "composer.lock": parse_composer_lock,
    # All other lock files are for Python, whose fetched packages are listed in a requirements file.
    "*": parse_requirements,
}


def find_integrity_hash(block: str) -> dict[str, str]:
    match = INTEGRITY.search(block)
    return parse_integrity(match[0]) if match else {}


def parse_integrity(integrity: str) -> dict[str, str]:
    """Convert an npm integrity value (`sha512-BASE64`) to a hexadecimal CycloneDX hash."""
    if not integrity:
        return {}
    first_hash = integrity.split(maxsplit=1)[0]
    kind, _, value = first_hash.partition("-")
    if kind not in ALGORITHMS:
        return {}
    try:
        return {ALGORITHMS[kind]: base64.b64decode(value, validate=True).hex()}
    except binascii.Error:
        return {}
