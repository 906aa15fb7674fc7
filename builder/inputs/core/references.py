"""Find the paths that a build script mentions.

The search errs on the side of too many paths, which costs only a rebuild. A path with a computed
part, such as `../lib/$name.sh`, stands for the directory that precedes that part.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

# The variables through which steps find the plan directory and the directory that is being built.
PLAN_VARIABLES: Final = ("plan_dir", "PLAN_CONTEXT")
CONTEXT_VARIABLES: Final = ("context_dir", "STEAD_CONTEXT", "SRC_PATH")
VARIABLE: Final = "|".join((*PLAN_VARIABLES, *CONTEXT_VARIABLES))
PATH: Final = r"(?:\\ |[^\s;:,|&<>()\]}])*"
# Matches a variable as shells, make and CMake write it, or as a quoted name, and the path after it.
ANCHORED: Final = re.compile(
    rf"""(?:\$(?:ENV)?[{{(]?|(?i:env)[\w.]*[\[(]["']|env\.)({VARIABLE})\b[}})]?({PATH})"""
)
RELATIVE: Final = re.compile(rf"(?:(?<![\w.])|(?<=-[A-Za-z]))\.\.(?![\w.]){PATH}")
ABSOLUTE: Final = re.compile(rf"""(?:^|[\s=<(]|file://|-[A-Z])["']?(/[\w.]{PATH})""")
COMPUTED: Final = re.compile(r"[$`*?\[{\\%]")
COMPUTED_SIBLING: Final = re.compile(r"\.\./[^\s/]*[$*{]")
REST_OF_QUOTE: Final = re.compile(r"""[^"'\n]{1,200}""")
COMMENT_LINE: Final = re.compile(r"^[ \t]*#(?![ \t]*include).*", re.MULTILINE)
# Matches the ways to reach a parent directory without writing "..".
CLIMB: Final = re.compile(
    rf"dirname\W+(?:(?:realpath|readlink -f)\W+)?(?:{VARIABLE}|PWD|pwd|dirname)\b"
    rf"|\{{(?:{VARIABLE}|PWD)[%/]|--show-(?:toplevel|cdup)"
)
GIT_QUERY: Final = re.compile(
    r"\bgit\b.{0,200}\b(?:archive|branch|cat-file|describe|diff|for-each-ref|log|ls-files|ls-tree"
    r"|name-rev|rev-list|rev-parse|shortlog|show|status|symbolic-ref|tag)\b"
    rf"|\bgit clone .{{0,200}}(?:{VARIABLE}| \.)|(?<!\w)\.git/"
)


class References(Struct, frozen=True, kw_only=True):
    """The paths in a script. `anchored` holds pairs of a variable and a path relative to it."""

    anchored: frozenset[tuple[str, str]]
    relative: frozenset[str]
    absolute: frozenset[str]
    computes_parent: bool
    computes_sibling: bool
    queries_git: bool


def find_references(script: str) -> References:
    script = COMMENT_LINE.sub("", script)
    return References(
        anchored=frozenset(
            (match[1], path.lstrip("/"))
            for match in ANCHORED.finditer(script)
            for path in _list_readings(match, 2)
        ),
        relative=find_relative_paths(ANCHORED.sub("", script)),
        absolute=frozenset(
            path for match in ABSOLUTE.finditer(script) for path in _list_readings(match, 1)
        ),
        computes_parent=bool(CLIMB.search(script)),
        computes_sibling=bool(COMPUTED_SIBLING.search(script)),
        queries_git=bool(GIT_QUERY.search(script)),
    )


def find_relative_paths(text: str) -> frozenset[str]:
    """Return the paths that start with `..`."""
    return frozenset(path for match in RELATIVE.finditer(text) for path in _list_readings(match, 0))


def _list_readings(match: re.Match[str], group: int) -> set[str]:
    """Return the path as a word, and up to the next quote in case it contains spaces."""
    readings = {match[group]}
    line = match.string[match.string.rfind("\n", 0, match.start()) + 1 : match.end()]
    is_quoted = line.count('"') % 2 or line.count("'") % 2
    if is_quoted and (rest := REST_OF_QUOTE.match(match.string, match.end())):
        readings.add(match[group] + rest[0])
    return set(map(_cut_computed_part, readings))


def _cut_computed_part(word: str) -> str:
    path = re.sub(r"""["']""", "", word).replace("\\ ", " ")
    if computed := COMPUTED.search(path):
        literal = path[: computed.start()]
        return literal if literal.endswith("..") else literal.rpartition("/")[0]
    return path
