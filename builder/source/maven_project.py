"""Resolve the module and parent relationships between a project's pom.xml files.

As in Maven, a parent is looked up at `<relativePath>`, which defaults to `../pom.xml`. If the file
at that path does not have the parent's artifact ID, the parent comes from a Maven repository.
Modules that are listed only in a profile are not part of the build.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from msgspec import Struct

# A function that takes a path and returns the file's text without comments, or an empty string if
# the file does not exist.
PomReader = Callable[[str], str]

POM: Final = "pom.xml"
COMMENTS: Final = re.compile(r"<!--.*?-->", re.DOTALL)
# Matches the elements that contain other artifacts' versions and IDs. What remains after removing
# them describes the project itself.
SECTIONS: Final = re.compile(
    r"<(parent|dependencies|dependencyManagement|build|profiles|reporting)>.*?</\1>", re.DOTALL
)
PROFILES: Final = re.compile(r"<profiles>.*?</profiles>", re.DOTALL)
MODULE: Final = re.compile(r"<module>\s*([^<\s]+)\s*</module>")
PARENT: Final = re.compile(r"<parent>(.*?)</parent>", re.DOTALL)


class Reactor(Struct, frozen=True, kw_only=True):
    """The Maven build to which a module belongs.

    `file` is the pom.xml that builds the module, which may be the module's own. `root_dir` is the
    directory that contains all files of the build.
    """

    file: str
    root_dir: str


def strip_comments(text: str) -> str:
    """Return the text of a POM without its XML comments."""
    return COMMENTS.sub("", text)


def get_project_value(text: str, key: str) -> str:
    """Return the value of a project-level element, with properties expanded.

    Return an empty string if the POM has no such element.
    """

    def read_element(name: str) -> str:
        match = re.search(rf"<{re.escape(name)}>\s*([^<]*?)\s*</{re.escape(name)}>", project_text)
        return match[1] if match else ""

    project_text = SECTIONS.sub("", text)
    # Replace each reference such as ${revision} with the value of the element of that name.
    return re.sub(
        r"\$\{([\w.-]+)\}", lambda reference: read_element(reference[1]), read_element(key)
    )


def resolve_version(file: str, read_pom: PomReader) -> str:
    """Return the project's version, falling back to that of its parent."""
    declared_version = ""
    for path in (file, *iter_parents(file, read_pom)):
        declared_version = get_project_value(read_pom(path), "version")
        if declared_version:
            break
    parent_match = PARENT.search(read_pom(file))
    if declared_version or parent_match is None:
        return declared_version
    # Use the version in the <parent> element, unless it refers to a property.
    parent_version = re.search(r"<version>\s*([^<$]+?)\s*<", parent_match[1])
    return parent_version[1] if parent_version else ""


def list_modules(file: str, text: str) -> list[str]:
    """Return the POM paths of the modules that a pom.xml lists."""
    paths = (
        posixpath.normpath(posixpath.join(posixpath.dirname(file), name))
        for name in MODULE.findall(text)
    )
    return [path if path.endswith(".xml") else posixpath.join(path, POM) for path in paths]


def find_parent(file: str, read_pom: PomReader) -> str | None:
    """Return the path of a project's parent POM, or None if it is not in the source tree."""
    parent_match = PARENT.search(read_pom(file))
    if parent_match is None:
        return None
    parent_element = parent_match[1]
    # An empty <relativePath> tells Maven not to look for the parent in the source tree.
    if re.search(r"<relativePath\s*/>|<relativePath>\s*</relativePath>", parent_element):
        return None
    path_match = re.search(r"<relativePath>\s*([^<\s]+)", parent_element)
    relative_path = path_match[1] if path_match else f"../{POM}"
    path = posixpath.normpath(posixpath.join(posixpath.dirname(file), relative_path))
    if not path.endswith(".xml"):
        path = posixpath.join(path, POM)
    artifact_id = re.search(r"<artifactId>\s*([^<\s]+)", parent_element)
    if artifact_id and get_project_value(read_pom(path), "artifactId") == artifact_id[1]:
        return path
    return None


def iter_parents(file: str, read_pom: PomReader) -> Iterator[str]:
    """Yield the paths of a project's parent POMs, nearest first."""
    seen = {file}
    while (parent_file := find_parent(file, read_pom)) is not None and parent_file not in seen:
        seen.add(parent_file)
        yield parent_file
        file = parent_file


def list_related_poms(file: str, read_pom: PomReader, *, with_parents: bool = True) -> list[str]:
    """Return the paths of a POM, its modules (including those in profiles) and their parents."""
    pom_files = [file]
    for pom_file in pom_files:  # Related files are appended to the list during iteration.
        related = list_modules(pom_file, read_pom(pom_file))
        if with_parents:
            related.extend(iter_parents(pom_file, read_pom))
        pom_files += [
            path for path in dict.fromkeys(related) if read_pom(path) and path not in pom_files
        ]
    return pom_files


def find_reactor(file: str, ancestor_dirs: Iterable[str], read_pom: PomReader) -> Reactor:
    """Find the outermost Maven build that includes a module.

    `ancestor_dirs` lists the ancestor directories that may belong to the project, nearest first.
    """
    candidates = [
        *iter_parents(file, read_pom),
        *(posixpath.join(directory, POM) for directory in ancestor_dirs),
    ]

    def find_aggregator(module_pom: str) -> str | None:
        """Return the first candidate that lists `module_pom` as a module."""
        for path in candidates:
            if module_pom in list_modules(path, PROFILES.sub("", read_pom(path))):
                return path
        return None

    root_pom = file
    while (outer := find_aggregator(root_pom)) is not None:
        candidates.remove(outer)
        root_pom = outer
    directories = [
        posixpath.dirname(path) for path in (file, *list_related_poms(root_pom, read_pom))
    ]
    return Reactor(file=root_pom, root_dir=posixpath.commonpath(directories))
