"""Find the variables, such as JAVA_HOME, that conda's activation scripts would set.

The scripts are read and never run. Only plain assignments are recognized.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

# Matches `export GOROOT="${CONDA_PREFIX}/go"` after its quotes and braces have been removed.
ASSIGNMENT: Final = re.compile(r"(?m)^\s*export\s+([A-Z][A-Z0-9_]*)=\$CONDA_PREFIX([\w./+-]*)\s*$")
# Stead sets the search paths itself. The other variables name directories that programs write to,
# which cannot be in a package.
IGNORED: Final = re.compile(
    r"CONDA_\w*|PATH|LD_LIBRARY_PATH|PKG_CONFIG_PATH|CARGO_HOME|RUSTUP_HOME|GEM_HOME|GOBIN|GOPATH"
)
PLAIN_ASSIGNMENT: Final = re.compile(r'(export\s+"?)?(?P<name>\w+)=(?P<value>[^`\\;&|<>()~]*)')
NAME: Final = re.compile(r"""(?:^|[\s;])["']?([A-Z]\w*)(?=\+?=|[\s;]|$)""")
REFERENCE: Final = re.compile(r"\$(?:(\w+)|\{(\w+)\})")
CONDA_BUILD_BLOCK: Final = re.compile(
    r'(?m)^if \[+ "\$\{?CONDA_BUILD\b\S* ==? "?1"? \]+(?: \|\| \[ -n "\S*PKG_NAME\S* \])?'
    r"; then\n(?:[ \t].*\n|\n)*fi$"
)
BLOCK_START: Final = re.compile(r"(?:^|[;&|]|\b(?:then|else|do))\s*(?:if|case|for|while)\s|\{")
BLOCK_END: Final = re.compile(r"(?:^|;)\s*(?:fi|esac|done)\b|\}")


def iter_path_variables(script: str, prefix: str) -> Iterator[tuple[str, str]]:
    """Yield each variable of a script with its path, which is relative to the environment."""
    text = re.sub(r"[\"'{}]", "", script.replace(prefix, "$CONDA_PREFIX"))
    for name, path in ASSIGNMENT.findall(text):
        if not IGNORED.fullmatch(name):
            yield name, path.strip("/")


def read_exports(scripts: Iterable[str], prefix: str) -> dict[str, str | None]:
    """Return the exported variables, with None for a value that only a shell could determine.

    The value of PATH consists of the directories that the scripts add.
    """
    values: dict[str, str | None] = {"CONDA_PREFIX": prefix}
    exported = set()
    for script in scripts:
        for line, is_certain in _iter_lines(CONDA_BUILD_BLOCK.sub("", script)):
            for arguments in re.findall(r"\bexport\s([^;&|]*)", line):
                exported.update(NAME.findall(arguments))
            if is_certain and (match := PLAIN_ASSIGNMENT.fullmatch(line)):
                values[match["name"]] = _evaluate(match["name"], match["value"], values)
            elif not (is_certain and re.fullmatch(r"export[\w ]+", line)):
                values |= dict.fromkeys([*NAME.findall(line), *re.findall(r"(\w+)=", line)])
    return {name: values.get(name) for name in sorted(exported)}


def _iter_lines(script: str) -> Iterator[tuple[str, bool]]:
    """Yield each line without its comment, and whether a shell is certain to run it."""
    depth, may_have_ended = 0, False
    text = re.sub(r"(?m)(^|[ \t])#.*", "", script).replace("\\\n", "")
    for line in re.sub(r"(&&|\|)\s*\n", r"\1 ", text).splitlines():
        yield line.strip(), not (depth or may_have_ended or line[:1].isspace())
        depth += len(BLOCK_START.findall(line)) - len(BLOCK_END.findall(line))
        may_have_ended |= bool(re.search(r"\b(return|exit)\b|<<", line))


def _evaluate(name: str, text: str, values: Mapping[str, str | None]) -> str | None:
    if not re.fullmatch(r"""[^\s"']*"?|"[^"']*"|[^"']*"|'[^"'$]*'""", text):
        return None
    parts = text.strip("\"'").split(":")
    if name == "PATH":
        parts = [part for part in parts if not re.fullmatch(r"\$\{?(NEW_)?PATH\}?", part)]
        if name in values:
            parts.insert(0, "$PATH")
    value = REFERENCE.sub(lambda match: values.get(match[1] or match[2]) or "$", ":".join(parts))
    return None if "$" in value else value
