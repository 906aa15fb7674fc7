"""Classify the commands of a shell script by whether their inputs can be read from the script.

Only the listed commands are understood. Any other command, and any text that is misread as one,
counts as a program that may find files by itself, which costs only a rebuild.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

from builder.inputs.core.references import ANCHORED

# These commands read only the files in their arguments.
FILE_COMMAND: Final = re.compile(
    r":|\[\[?|awk|basename|cat|chmod|chown|cmp|cp|cut|date|echo|exit|false|grep|gzip|head|install"
    r"|ls|mkdir|mv|patch|printf|return|rm|rsync|sed|set|sleep|sort|stat|tail|tar|tee|test|touch|tr"
    r"|true|unzip|wc|done|fi|build_line|exit_with|fix_interpreter|pkg_path_for|update_pkg_version"
)
# These commands run scripts, which are searched in turn.
SHELLS: Final = frozenset({".", "source", "sh", "bash"})
# These commands can pass a path on to later commands. Makefiles and C includes are searched.
FORWARDING_COMMAND: Final = re.compile(
    r"=|cd|pushd|popd|for|ln|pwd|readlink|realpath|make|cc|gcc|[cg]\+\+|(set|push)_\w+_env"
)
OWN_DIRECTORY: Final = re.compile(r"\$\(dirname\W+(?:0|BASH_SOURCE)[^)]*\)|\$\{(?:0|BASH_SOURCE)%")
TEXT: Final = re.compile(
    r"""(?P<comment>(?<!\S)\#[^\n]*)|\\.|'[^']*'|"(?:\\.|[^"\\])*"|\$\{[^}]*\}|(?<==)\([^)]*\)"""
    r"""|(?<=[<>])&|<<-?[ ]*["']?(?P<end>\w++)[^|;&\n]*\n.*?^\t*(?P=end)$""",
    re.DOTALL | re.MULTILINE,
)
SUBSTITUTED_COMMAND: Final = re.compile(r"(?:[$<]\(|`)\s*([^\s()`]+)")
SUBSTITUTION: Final = re.compile(r"\$\([^()]*\)")
SEPARATOR: Final = re.compile(r"[;&|\n{}]|(?<![\w-])[\w-]+ ?\(\)")
KEYWORDS: Final = re.compile(
    r"(?:[\s(!]|(?:if|then|elif|else|while|do|exec|export|local|function)(?!\S))*"
)
ASSIGNMENTS: Final = re.compile(r"(?:\w+\+?=\S*\s*)+|\w+ [:+?]?=.*|")
INLINE_SCRIPT: Final = re.compile(r"\s-\w*c\b|^\S+\s*(?:_\s*)?$")


class Commands(Struct, frozen=True, kw_only=True):
    """What a script's commands do.

    `enters_project` means that a path in the project is used for more than reading its files.
    """

    enters_project: bool
    runs_program: bool
    runs_script: bool


def classify_commands(script: str) -> Commands:
    script = OWN_DIRECTORY.sub("$plan_dir", script.replace("\\\n", " "))
    all_names: set[str] = set()
    enters_project = False
    for statement in SEPARATOR.split(TEXT.sub(_reduce_text, script)):
        names = {name for name in _list_names(statement) if not FILE_COMMAND.fullmatch(name)}
        enters_project |= bool(names - SHELLS and ANCHORED.search(statement))
        all_names |= names
    return Commands(
        enters_project=enters_project,
        runs_program=not all(map(FORWARDING_COMMAND.fullmatch, all_names - SHELLS)),
        runs_script=not all_names.isdisjoint({*SHELLS, "make"}),
    )


def _reduce_text(match: re.Match[str]) -> str:
    """Replace quoted text with one word that keeps its commands and its use of the project."""
    if match["comment"]:
        return ""
    commands = "".join(f"$({name})" for name in SUBSTITUTED_COMMAND.findall(match[0]))
    return commands + ("$plan_dir/" if ANCHORED.search(match[0]) else "_")


def _list_names(statement: str) -> list[str]:
    """Return a statement's command names. "=" stands for assigning a path in the project."""
    names = SUBSTITUTED_COMMAND.findall(statement)
    statement = KEYWORDS.sub("", SUBSTITUTION.sub("_", statement), count=1)
    command = ASSIGNMENTS.sub("", statement, count=1)
    if ANCHORED.search(statement.removesuffix(command)):
        names.append("=")
    if words := command.split():
        is_inline = words[0] in ("sh", "bash") and INLINE_SCRIPT.search(command)
        names.append("eval" if is_inline else words[0])
    return names
