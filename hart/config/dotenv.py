"""Parse `.env` files in linear time.

The format has no standard. This parser accepts the syntax that Docker Compose, shells and the
dotenv libraries agree on. Where they disagree, or a value depends on something outside the file, it
returns its best guess and reports a problem. The caller decides whether to reject the file.

- Single-quoted values are literal.
- In double-quoted and unquoted values, `$NAME`, `${NAME}` and `${NAME:-default}` refer to variables
  defined earlier in the file. Double-quoted values also support backslash escapes.
- In an unquoted value, `#` starts a comment only after whitespace.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from enum import Enum
from typing import Final

from msgspec import Struct

from steadlib.limits import MIB
from steadlib.text import BYTE_ORDER_MARK, normalize_newlines

# Total characters that references may add to one file. Without a limit, each line could double a
# value's size.
DOTENV_EXPANSION_MAX: Final = MIB
LINE: Final = re.compile(r"[^\r\n]*")  # The rest of a line.
BLANKS: Final = re.compile(r"[^\S\r\n]*")  # Whitespace within a line.
# `PORT` or `export PORT`, and any blanks that follow.
NAME: Final = re.compile(r"(?:export[^\S\r\n]+)?(?P<name>[A-Za-z_][A-Za-z0-9_]*)[^\S\r\n]*")
SEPARATOR: Final = re.compile(r"=|:(?=\s)")  # As in `PORT=80` or `PORT: 80`.
# Optional blanks and an optional comment, up to the end of the line.
LINE_END: Final = re.compile(r"[^\S\r\n]*(?:#[^\r\n]*)?(?![^\r\n])")
# The start of a comment in an unquoted value: a `#` after whitespace, or a lone `#` at the start.
COMMENT: Final = re.compile(r"\s#|^#(?!\S)")
# The patterns for quoted values, tried in order. A search for a closing quote stops at the next
# opening quote of its kind, so no text is read twice by the same pattern.
#
# The literal single-quote pattern precedes the one with escapes, so that 'C:\' is read as `C:\`.
# For 'it\'s', the literal pattern leaves text after the quote, so the next pattern reads `it's`.
QUOTED: Final = (
    re.compile(r'"(?P<double>[^"\\]*(?:\\.[^"\\]*)*)"', re.DOTALL),
    re.compile(r"'(?P<single>[^']*)'"),
    re.compile(r"'(?P<escaped>[^'\\]*(?:\\.[^'\\]*)*)'", re.DOTALL),
    re.compile(r"`(?P<backtick>[^`]*)`"),
    re.compile(r"[\u201c\u201d\u201e](?P<typographic>[^\u201c\u201d\u201e\r\n]*)[\u201c\u201d]"),
    re.compile(r"[\u2018\u2019\u201a](?P<typographic>[^\u2018\u2019\u201a\r\n]*)[\u2018\u2019]"),
)
ESCAPE_OR_EXPANSION: Final = re.compile(
    r"\\(?P<escape>.)"  # \n
    r"|\$(?P<bare>[A-Za-z_]\w*)"  # $NAME
    # ${NAME}, ${NAME-default} or ${NAME:-default}
    r"|\$\{(?P<braced>[A-Za-z_]\w*)(?:(?P<operator>:?-)(?P<default>[^${}\"'`\\]*))?\}"
    r"|(?P<command>\$\(|`[^`]*`)"  # $(command) or `command`
    r"|(?P<unsupported>\$\{|\$\$(?=[A-Za-z_{]))",  # Any other ${...}, or $$NAME
    re.DOTALL | re.ASCII,
)
UNQUOTED_ESCAPES: Final = {"$": "$"}
QUOTED_ESCAPES: Final = {"n": "\n", "r": "\r", "t": "\t", '"': '"', "\\": "\\", "$": "$", "`": "`"}


class LineProblem(Enum):
    """A reason why the parsed value of a line may differ from what its author intended."""

    NOT_AN_ASSIGNMENT = "is not KEY=VALUE"
    NO_VALUE = "has a name without a value"
    UNCLOSED_QUOTE = "has no closing quote at the end of its value"
    TYPOGRAPHIC_QUOTES = (
        "has typographic quotes around its value, which may or may not be part of the value"
    )
    COMMENT_OR_VALUE = "has an ambiguous # that could start either the value or a comment"
    UNDEFINED_REFERENCE = "refers to a variable that no earlier line defines"
    UNSUPPORTED_REFERENCE = "has a $ expression other than $NAME, ${NAME} or ${NAME:-default}"
    COMMAND = "has a command substitution, which Stead does not run"
    TOO_LARGE = "has variable references whose expansion exceeds the size limit"


class EnvFile(Struct, frozen=True):
    """The parsed variables of a `.env` file.

    `source_text` maps each variable to its source text. `problems` maps line numbers to the first
    problem on that line.
    """

    values: Mapping[str, str]
    source_text: Mapping[str, str]
    problems: Mapping[int, LineProblem]

    @property
    def invalid_lines(self) -> tuple[int, ...]:
        """The numbers of the lines that define no variable and are not comments."""
        return tuple(
            line
            for line, problem in self.problems.items()
            if problem is LineProblem.NOT_AN_ASSIGNMENT
        )


def read(text: str) -> EnvFile:
    """Parse the text of a file. If a variable is defined twice, the last value wins."""
    text = normalize_newlines(text.removeprefix(BYTE_ORDER_MARK))
    values: dict[str, str] = {}
    source_text: dict[str, str] = {}
    problems: dict[int, LineProblem] = {}
    expander = _Expander(values)
    start = 0
    line = 1
    while start < len(text):
        position = _skip(BLANKS, text, start)
        end = _skip(LINE, text, position)
        name_match = NAME.match(text, position)
        name = name_match["name"] if name_match else ""
        problem = None
        if name_match and (separator := SEPARATOR.match(text, name_match.end())):
            value, end, problem = _read_value(text, separator.end(), expander)
            values[name] = value
            source_text[name] = text[start:end]
        elif name_match and name.isupper() and LINE_END.match(text, name_match.end()):
            # A bare word counts as a variable only if it is uppercase. Otherwise, it may be prose.
            values.setdefault(name, "")
            problem = LineProblem.NO_VALUE
        elif not LINE_END.match(text, position):
            problem = LineProblem.NOT_AN_ASSIGNMENT
        if problem is not None:
            problems[line] = problem
        line += text.count("\n", start, end) + 1
        start = end + 1
    return EnvFile(values, source_text, problems)


def expand(text: str, variables: Mapping[str, str]) -> str:
    """Expand the variable references in `text`, leaving undefined ones unchanged."""
    expanded, _problem = _Expander(variables).expand(text, escapes={})
    return expanded


def _skip(pattern: re.Pattern[str], text: str, position: int) -> int:
    match = pattern.match(text, position)
    return match.end() if match else position


def _read_value(text: str, start: int, expander: _Expander) -> tuple[str, int, LineProblem | None]:
    """Return the value that follows the separator, the end of its last line, and its problem."""
    position = _skip(BLANKS, text, start)
    for pattern in QUOTED:
        quoted = pattern.match(text, position)
        if quoted and (rest := LINE_END.match(text, quoted.end())):
            value, problem = _unquote(quoted, expander)
            return value, rest.end(), problem
    end = _skip(LINE, text, position)
    unquoted = text[start:end]
    comment = COMMENT.search(unquoted)
    content = (unquoted[: comment.start()] if comment else unquoted).strip()
    value, problem = expander.expand(content, UNQUOTED_ESCAPES)
    if content.startswith(('"', "'", "`")):
        problem = LineProblem.UNCLOSED_QUOTE
    elif not content and comment and unquoted[comment.end() : comment.end() + 1].isalnum():
        problem = LineProblem.COMMENT_OR_VALUE  # For example, `COLOR= #ff0000`.
    return value, end, problem


def _unquote(quoted: re.Match[str], expander: _Expander) -> tuple[str, LineProblem | None]:
    content = quoted.group(1)  # Each pattern has one group, which is named after its kind of quote.
    match quoted.lastgroup:
        case "double":
            return expander.expand(content, QUOTED_ESCAPES)
        case "escaped":
            return content.replace("\\'", "'"), None
        case "backtick":  # Node.js reads these as quotes, and a shell runs their content.
            return content, LineProblem.COMMAND
        case "typographic":  # A word processor has replaced the quotes, or they are text.
            return content, LineProblem.TYPOGRAPHIC_QUOTES
        case _:
            return content, None


class _Expander:
    """An expander for escapes and references, with one size limit for the whole file."""

    def __init__(self, variables: Mapping[str, str]) -> None:
        self._variables = variables
        self._remaining = DOTENV_EXPANSION_MAX

    def expand(self, text: str, escapes: Mapping[str, str]) -> tuple[str, LineProblem | None]:
        """Return the expanded text and the first problem. Unresolved references are kept."""
        problems: list[LineProblem] = []

        def replace(match: re.Match[str]) -> str:
            if match["escape"]:
                return escapes.get(match["escape"], match[0])
            result = self._resolve(match)
            if isinstance(result, LineProblem):
                problems.append(result)
                return match[0]
            return result

        expanded = ESCAPE_OR_EXPANSION.sub(replace, text)
        first_problem = problems[0] if problems else None
        return expanded, first_problem

    def _resolve(self, match: re.Match[str]) -> str | LineProblem:
        if match["command"]:
            return LineProblem.COMMAND
        if match["unsupported"]:
            return LineProblem.UNSUPPORTED_REFERENCE
        value = self._variables.get(match["bare"] or match["braced"])
        # As in a shell, `-` replaces an unset variable, and `:-` also replaces an empty one.
        if match["operator"] == "-" and value is None:
            return match["default"]
        if match["operator"] == ":-" and not value:
            return match["default"]
        if value is None:
            return LineProblem.UNDEFINED_REFERENCE
        self._remaining -= len(value)
        return value if self._remaining >= 0 else LineProblem.TOO_LARGE
