"""Find the overlaps between the file lists of an environment's packages."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import combinations
from typing import Final

from msgspec import Struct

from steadlib.listing import summarize_names

CODE: Final = re.compile(
    r"(^|/)(s?bin|libexec)/|\.so(\.[\w.]+)?$|\.(a|beam|jar|[cm]?js|lua|node|php|pm|py|rb)$"
)
# Many Python packages install their tests by mistake, and each set of utilities has its own `kill`.
HARMLESS: Final = re.compile(r"site-packages/(docs?|examples?|tests?)/|share/doc/|bin/kill$")


class Overlap(Struct, frozen=True):
    """Two packages with different files at the same paths, of which only one can be installed."""

    names: tuple[str, str]
    paths: tuple[str, ...]
    # Programs load libNAME.so.N, so libNAME.so beside it serves only the linker.
    development_links: tuple[str, ...] = ()

    @property
    def code_paths(self) -> list[str]:
        """The libraries, programs and modules among the paths."""
        paths = (path for path in self.paths if path not in self.development_links)
        return [path for path in paths if CODE.search(path) and not HARMLESS.match(path)]

    def describe(self, versions: Mapping[str, str]) -> str:
        packages = " and ".join(f"{name} {versions[name]}" for name in self.names)
        paths = summarize_names(self.code_paths or self.paths, limit=3)
        return f"{packages} overwrite each other's {paths}"


class Findings(Struct, frozen=True):
    overlaps: tuple[Overlap, ...] = ()


def compare_file_lists(file_lists: Mapping[str, Mapping[str, bytes | None]]) -> Findings:
    """Compare packages, given the checksum of each path in each package."""
    owners: dict[str, dict[str, bytes | None]] = defaultdict(dict)
    for name, files in file_lists.items():
        for path, checksum in files.items():
            if "/__pycache__/" not in path:
                owners[_normalize(path)][name] = checksum
    paths_by_pair = defaultdict(list)
    for path, checksums in owners.items():
        for first, second in combinations(sorted(checksums), 2):
            if checksums[first] != checksums[second]:
                paths_by_pair[first, second].append(path)
    overlaps = []
    for pair, paths in sorted(paths_by_pair.items()):
        links = set(paths).intersection(*(_list_link_names(file_lists[name]) for name in pair))
        overlaps.append(Overlap(pair, tuple(sorted(paths)), tuple(sorted(links))))
    return Findings(tuple(overlaps))


def _list_link_names(paths: Iterable[str]) -> list[str]:
    return [path.partition(".so.")[0] + ".so" for path in paths if ".so." in path]


def _normalize(path: str) -> str:
    """Give a file the same path in native and in noarch Python packages."""
    path = re.sub(r"^lib/python[^/]+/site-packages/", "site-packages/", path)
    return re.sub(r"^python-scripts/", "bin/", path)
