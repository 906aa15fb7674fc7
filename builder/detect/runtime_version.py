"""Convert the language version that an application declares into a plan dependency.

A version that is pinned by a version manager or a base image takes precedence over the range that
the application accepts. Patch versions are ignored for Python, Java and PHP, because all releases
of a minor version run the same programs and the newest has the fewest bugs.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from msgspec import Struct

from builder.detect.application import Application, Finding
from builder.detect.docker_and_procfile import hints
from builder.detect.toolchains import format_dependency
from builder.plan.accepted_version import INCLUDED_ORIGIN
from builder.plan.runtime_series import RUNTIME_PACKAGES

# Matches a wheel for one specific Python version, such as "x-1.0-cp312-cp312-linux_x86_64.whl".
VERSION_SPECIFIC_WHEEL: Final = re.compile(
    r"-cp(?P<major>\d)(?P<minor>\d+)-cp\d+[^-/]*-[^-/]+\.whl$"
)
# Maps Node.js LTS codenames to major versions.
NODE_LTS_VERSIONS: Final = {
    "erbium": "12",
    "fermium": "14",
    "gallium": "16",
    "hydrogen": "18",
    "iron": "20",
    "jod": "22",
    "krypton": "24",
}
# Captures 17 in `<java.version>17`, `JavaLanguageVersion.of(17)` or `sourceCompatibility = 17`.
JAVA_TARGET_VERSION: Final = re.compile(
    r"<(?:java\.version|maven\.compiler\.(?:release|source)|release)>\s*(?:1\.)?(\d+)|JavaLanguageVersion\.of\((\d+)\)"
    r"|(?:source|target)Compatibility\s*=\s*(?:JavaVersion\.VERSION_|['\"])?(?:1[._])?(\d+)"
)
# Matches a constraint such as ">=18" or "3.11.*". Captures the operator, number and wildcards.
CONSTRAINT: Final = re.compile(r"(\^|~=|~|>=|<=|===?|=|>|<|!=)?\s*v?(\d+(?:\.\d+)*)((?:\.[x*])*)")
# Matches npm's range syntax, such as "18 - 20".
HYPHEN_RANGE: Final = re.compile(r"v?(\d[\d.]*)\s+-\s+v?(\d[\d.]*)")
PARTS_MAX: Final = 3


class Language(Struct, frozen=True, kw_only=True):
    """The places in which a project can pin the version of a language.

    `files` lists the version manager files that contain only a version. `tools` lists the
    language's names in .tool-versions, and `images` lists its base images. `parts` is the number of
    significant version components.
    """

    files: Sequence[str]
    tools: Sequence[str]
    images: Sequence[str]
    parts: int


LANGUAGES: Final = {
    "node": Language(
        files=(".nvmrc", ".node-version"), tools=("nodejs", "node"), images=("node",), parts=3
    ),
    "python": Language(
        files=(".python-version", "runtime.txt"), tools=("python",), images=("python",), parts=2
    ),
    "java": Language(
        files=(".java-version",),
        tools=("java",),
        images=("openjdk", "eclipse-temurin", "amazoncorretto"),
        parts=1,
    ),
    "php": Language(files=(".php-version",), tools=("php",), images=("php",), parts=2),
}


def build_runtime_dependency(
    name: str, projects: Iterable[Application | None], *requirements: object
) -> str:
    """Return the runtime dependency for a language, or "" if Stead has no runtime for it.

    `projects` contains the application, followed by its workspace. `requirements` are the version
    ranges in the application's manifests, such as ">=18".
    """
    if name not in LANGUAGES:
        return ""
    language = LANGUAGES[name]
    pinned_version = next(
        (
            version
            for project in projects
            if project is not None
            for _file, _text, version in find_pinned_versions(language, project)
            if version
        ),
        "",
    )
    alternatives = [
        pinned_version,
        *(
            convert_requirement(text, parts=language.parts)
            for text in requirements
            if isinstance(text, str)
        ),
    ]
    versions = ",".join(dict.fromkeys(filter(None, alternatives)))
    if name in RUNTIME_PACKAGES:
        return format_dependency(RUNTIME_PACKAGES[name], versions)
    return f"{INCLUDED_ORIGIN}/{name}/{versions}" if versions else f"{INCLUDED_ORIGIN}/{name}"


def find_pinned_versions(
    language: Language, application: Application
) -> Iterator[tuple[str, str, str]]:
    """Yield (file, text, version) for each pin. The version is empty if it is not understood."""
    pins: list[tuple[str, str]] = []
    for file in (*language.files, ".tool-versions"):
        for line in application.text(file).splitlines():
            words = line.partition("#")[0].split()
            if file not in language.files:  # A line such as `nodejs 20.11.0`.
                words = words[1:] if words and words[0] in language.tools else []
            pins += [(file, word) for word in words[:1]]
    for stage in hints.read_dockerfile(application).stages:
        name, _, tag = stage.image.partition("@")[0].rpartition("/")[2].partition(":")
        if name in language.images and tag:
            pins.append((hints.find_dockerfile(application), tag.partition("-")[0]))
    for file, text in dict.fromkeys(pins):
        version = NODE_LTS_VERSIONS.get(text.lower().removeprefix("lts/"))
        yield file, text, version or parse_pinned_version(text, parts=language.parts)


def report_unknown_versions(application: Application) -> Iterator[Finding]:
    for name, language in LANGUAGES.items():
        for file, text, version in find_pinned_versions(language, application):
            if not version:
                message = f"{text!r} is not a version number of {name}"
                yield Finding(what=message, file=file, key="[package] deps", skipped=True)


def read_java_requirement(text: str) -> str:
    """Return a requirement that prefers the build's target Java version but allows newer ones."""
    match = JAVA_TARGET_VERSION.search(text)
    if match is None:
        return ""
    version = next(filter(None, match.groups()))  # Only one of the alternatives has matched.
    return f"{version} || >={version}"


def read_python_requirements(project: dict[str, Any], pipfile: dict[str, Any]) -> list[object]:
    """Return the Python version requirements in pyproject.toml and the Pipfile."""
    return [
        project.get("project", {}).get("requires-python"),
        project.get("tool", {}).get("poetry", {}).get("dependencies", {}).get("python"),
        pipfile.get("requires", {}).get("python_version"),
    ]


def read_pylock_version(packages: Iterable[dict[str, Any]]) -> str:
    """Return the Python version that a pylock.toml is tied to, or "" if it supports several.

    pip only locks dependencies for the interpreter that it runs on.
    """
    sole_wheels = (
        package["wheels"][0]
        for package in packages
        if len(package.get("wheels", ())) == 1 and "sdist" not in package
    )
    for wheel in sole_wheels:
        if match := VERSION_SPECIFIC_WHEEL.search(str(wheel.get("name") or wheel.get("url") or "")):
            return f"{match['major']}.{match['minor']}"
    return ""


# --- Convert a project's version requirements to the syntax that plans use
#
# That syntax is defined in builder/plan/accepted_version.py. It has exact versions ("20"), minimums
# ("18+") and inclusive ranges ("3.11-3.13"). A list of constraints is reduced to its lower and
# upper bounds. Alternatives, which npm and Composer separate with `||`, are preserved.


def convert_requirement(text: str, *, parts: int = PARTS_MAX) -> str:
    """Convert a requirement such as ">=18", "^20.9 || >=22" or "~=3.11" to plan syntax.

    Return an empty string if the text has no constraints. `parts` is the number of significant
    components in an exact version.
    """
    ranges = [
        convert_range(HYPHEN_RANGE.sub(r">=\1 <=\2", part), parts) for part in text.split("||")
    ]
    return ",".join(dict.fromkeys(filter(None, ranges)))


def convert_range(text: str, parts: int) -> str:
    """Convert one alternative of a requirement to a version or a range."""
    lowest = highest = exact = ""
    for match in CONSTRAINT.finditer(text):
        operator, number, _wildcards = match.groups()
        numbers = number.split(".")
        if operator in {"^", "~", "~="}:
            # ~3.11 and ~=3.11.2 fix the minor version. ^3.11 and ~=3.11 fix only the major version.
            fixes_minor = operator == "~" or (operator == "~=" and len(numbers) >= PARTS_MAX)
            lowest = number
            highest = ".".join(numbers[:2]) if fixes_minor else numbers[0]
        elif operator in {">=", ">"}:
            lowest = number
        elif operator == "<=":
            highest = number
        elif operator == "<":
            highest = decrement_version(numbers)
        elif operator != "!=":
            exact = ".".join(numbers[:parts])
    if exact:
        return exact
    if not lowest:
        return f"0-{highest}" if highest else ""
    if not highest:
        return f"{lowest}+"
    return highest if lowest == highest else f"{lowest}-{highest}"


def decrement_version(numbers: list[str]) -> str:
    """Return the version just below an exclusive bound, e.g. 3.12 for 3.13 and 3 for 4.0."""
    components = list(map(int, numbers))
    while len(components) > 1 and components[-1] == 0:
        components.pop()
    return ".".join(map(str, [*components[:-1], max(components[-1] - 1, 0)]))


def parse_pinned_version(text: str, *, parts: int = PARTS_MAX) -> str:
    """Extract the version number from the contents of a version manager's file.

    Examples are v20.11.0, python-3.12.1 and temurin-21.0.1. Return an empty string for an alias
    such as "lts".
    """
    match = re.match(r"(?:[A-Za-z_]+(?:64)?-|python)?v?(\d+(?:\.\d+)*)", text.strip())
    return ".".join(match[1].split(".")[:parts]) if match else ""
