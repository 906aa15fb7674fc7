"""Statically evaluate path expressions in source code to application-relative paths.

For example, `Path(__file__).parent / "data"`, `path.join(__dirname, 'data')` and `__DIR__ .
'/data'` all become a path enclosed in the marker characters U+0001 and U+0002.

Each rule rewrites one form of expression, and the rules are applied until none matches. Variables
that hold a path are replaced by their value. Any part that is only known at run time becomes `*`.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Mapping

Rule = tuple[re.Pattern[str], Callable[[re.Match[str]], str]]

START_MARKER = "\x01"
MARKED_PATH = "\x01([^\x01\x02]*)\x02"  # An evaluated path between its markers. Captures the path.
STRING_LITERAL = r"""[fFrRbBuU]{0,2}["'`]([^"'`\n]*)["'`]"""  # Captures the contents of the string.
QUALIFIER = r"(?<![\w$.])(?:new\s+)?(?:[\w$]+(?:\.|::))*"  # A module qualifier, such as `os.path.`.
CALL = r"[\w$.]+(?:\([^()\n]{0,100}\))?"  # A variable or a function call.
WORKING_DIR = "~"  # The placeholder for the program's working directory.
# The number of passes for resolving variables that are defined in terms of other variables.
ROUNDS = 4


def mark_path(path: str) -> str:
    """Enclose a path in markers, replacing interpolated values with `*`."""
    path = re.sub(r"[$#]?\{[^{}]*\}|\$\w+", "*", path)
    trailing_slash = "/" if path.endswith("/") else ""
    return f"\x01{posixpath.normpath(path)}{trailing_slash}\x02"


def join_groups(match: re.Match[str], suffix: str | None = None) -> str:
    """Join the first group and the second group (or `suffix`) as path components."""
    return mark_path(f"{match[1]}/{match[2] if suffix is None else suffix}")


def concatenate_groups(match: re.Match[str], suffix: str | None = None) -> str:
    """Concatenate the first group and the second group (or `suffix`)."""
    return mark_path(match[1] + (match[2] if suffix is None else suffix))


def resolve_parent(match: re.Match[str]) -> str:
    """Return the parent of the path in the first group.

    The second group, if present, is the number of levels to go up.
    """
    levels = int(match[2] or 1) if match.re.groups > 1 else 1
    return mark_path("/".join([match[1], *[".."] * levels]))


def fold_join_arguments(match: re.Match[str]) -> str:
    """Fold the leading constant arguments of a `join` call into a single path."""
    call_start, base_path, arguments = match.groups()
    components = re.findall(r"""["'`]([^"'`]*)["'`]""", arguments)
    return call_start + mark_path("/".join([base_path, *components]))


ANCHORS = (  # Expressions for the current file, its directory and the application's directory.
    (
        re.compile(
            r"__filename\b|__FILE__|(?<![\w.])__file__|fileURLToPath\(\s*import\.meta\.url\s*\)|import\.meta\.filename"
        ),
        "{file}",
    ),
    (
        re.compile(r"__dirname\b|__DIR__|(?<![\w.])__dir__\b(?:\(\))?|import\.meta\.dirname"),
        "{file}/..",
    ),
    (
        re.compile(
            r"(?:process|os|Path|Dir)\.(?:get)?cwd\(\)|(?<![\w.])getcwd\(\)|Dir\.pwd|Rails\.root"
        ),
        ".",
    ),
    # Flask's directory for instance data.
    (re.compile(r"(?<![\w.])\w+\.instance_path\b"), "{package}/instance"),
)
PATH_KEYWORDS = (
    "__file",
    "__FILE__",
    "__dir",
    "__DIR__",
    "import.meta",
    "cwd()",
    "Dir.pwd",
    "Rails.root",
    "instance_path",
    "Path",
    "File(",
    "_path(",
)
# Matches the start of `Path("data")`, `Paths.get("data")` or `new File("data")`.
RELATIVE_PATH_OBJECT = re.compile(
    rf"(?:\bPath|\bPaths?\.(?:get|of)|\bnew File)\(\s*{STRING_LITERAL}(?=\s*[,)])"
)
# Matches the assignment of a data file's name, such as `= "app.db"`.
DATA_FILE_ASSIGNMENT = re.compile(
    r"""(?<![=!<>])=(\s*)["'](?:\./)?((?![/.])[\w./-]+\.(?:jsonl?|db|sqlite3?|csv|log|txt|dat|pkl|ya?ml))["'](?=\s*(?:;|$))""",
    re.MULTILINE,
)
# Matches Laravel's helper functions for its standard directories.
LARAVEL_PATH_HELPER = re.compile(r"\b(database|storage|public)_path\(\s*")
SEPARATOR = re.compile(r"\bDIRECTORY_SEPARATOR\b|\bos\.(?:path\.)?sep\b|\bpath\.sep\b")
# Matches JavaScript's `new URL("data", import.meta.url)`.
MODULE_RELATIVE_URL = re.compile(rf"new URL\(\s*{STRING_LITERAL}\s*,\s*import\.meta\.url\s*\)")
# The comment above each rule shows an example, in which P is a path that is already evaluated.
RULES: tuple[Rule, ...] = (
    # os.path.dirname(P), or PHP's dirname(P, 2)
    (re.compile(rf"{QUALIFIER}dirname\(\s*{MARKED_PATH}\s*(?:,\s*(\d)\s*)?\)"), resolve_parent),
    # P.parents[1]
    (
        re.compile(rf"{MARKED_PATH}\.parents\[(\d)\]"),
        lambda match: mark_path("/".join([match[1], *[".."] * (int(match[2]) + 1)])),
    ),
    # P.parent
    (re.compile(rf"{MARKED_PATH}\.(?:parent\b|getParent(?:File)?\(\))"), resolve_parent),
    # P.resolve() and other methods that don't change the path
    (
        re.compile(
            rf"{MARKED_PATH}\.(?:resolve|absolute|as_posix|expanduser|to_s|toString|toPath|toFile|toAbsolutePath)\b(?:\(\s*\))?(?!\()"
        ),
        lambda match: mark_path(match[1]),
    ),
    # P.joinpath(...) becomes join(P, ...)
    (
        re.compile(rf"{MARKED_PATH}\.(?:joinpath|join|resolve)\(\s*(?=[^\s)])"),
        lambda match: f"join({mark_path(match[1])}, ",
    ),
    # File.expand_path("data", P)
    (
        re.compile(rf"{QUALIFIER}expand_path\(\s*{STRING_LITERAL}\s*,\s*{MARKED_PATH}\s*\)"),
        lambda match: mark_path(f"{match[2]}/{match[1]}"),
    ),
    # join(P, "a", "b", ...)
    (
        re.compile(
            rf"""(\b(?:join|resolve)\(\s*){MARKED_PATH}((?:\s*,\s*["'`][^"'`\n]*["'`])+)(?=\s*[,)])"""
        ),
        fold_join_arguments,
    ),
    # str(P) and other functions that don't change the path
    (
        re.compile(
            rf"{QUALIFIER}(?:abspath|realpath|resolve|normpath|normalize|fspath|str|String|Path|PurePath|File|expand_path|join)\(\s*{MARKED_PATH}\s*,?\s*\)"
        ),
        lambda match: mark_path(match[1]),
    ),
    # join(P, name), where the name is only known at run time
    (
        re.compile(
            rf"{QUALIFIER}(?:join|resolve)\(\s*{MARKED_PATH}\s*,[^()\n]{{0,200}}(?:\([^()\n]{{0,100}}\)[^()\n]{{0,100}}){{0,3}}\)"
        ),
        lambda match: join_groups(match, "*"),
    ),
    # P + "/data"
    (re.compile(rf"{MARKED_PATH}\s*[.+]\s*{STRING_LITERAL}"), concatenate_groups),
    # P / "data"
    (re.compile(rf"{MARKED_PATH}\s*/\s*{STRING_LITERAL}"), join_groups),
    # P + name, or PHP's P . $name
    (
        re.compile(rf"{MARKED_PATH}\s*(?:\+\s*{CALL}|\.\s*\$[\w$>\[\]'\"-]+)"),
        lambda match: concatenate_groups(match, "*"),
    ),
    # P / name
    (
        re.compile(rf"{MARKED_PATH}\s*/\s*(?=[A-Za-z_]){CALL}"),
        lambda match: join_groups(match, "*"),
    ),
    # String interpolation, as in `${P}/data`
    (re.compile(rf"[$#]?\{{{MARKED_PATH}\}}([^\"'`\s]*)"), concatenate_groups),
    # P/data at the end of a string
    (re.compile(rf"{MARKED_PATH}(/[^\"'`\s()]+)(?=[\"'`])"), concatenate_groups),
    # P in quotes
    (re.compile(rf"[\"'`]{MARKED_PATH}[\"'`]"), lambda match: mark_path(match[1])),
    # P in parentheses that aren't a call
    (re.compile(rf"(?<![\w$\])])\(\s*{MARKED_PATH}\s*\)"), lambda match: mark_path(match[1])),
    # os.getenv("NAME", P), which is assumed to return its default
    (
        re.compile(
            rf"(?<![\w$.])[\w.]*(?:get|getenv|fetch|env|config)\(\s*[\"']\w+[\"']\s*,\s*(?:default\s*=\s*)?{MARKED_PATH}\s*\)"
        ),
        lambda match: mark_path(match[1]),
    ),
    # process.env.NAME || P
    (
        re.compile(
            rf"(?:process\.env\.\w+|(?<![\w$.])[\w.]*(?:get|getenv)\(\s*[\"']\w+[\"']\s*\))\s*(?:\|\||\?\?|\?:|\bor\b)\s*{MARKED_PATH}"
        ),
        lambda match: mark_path(match[1]),
    ),
    # PHP's define("NAME", P) becomes NAME = P
    (
        re.compile(rf"\bdefine\(\s*[\"'](\w+)[\"']\s*,\s*{MARKED_PATH}\s*\)"),
        lambda match: f"{match[1]} = {mark_path(match[2])}",
    ),
)
COMMENT = re.compile(r"\s*(?:#|//|\*)")
# Matches `NAME = P` or `"name": P`, and captures the name and the path.
PATH_ASSIGNMENT = re.compile(
    rf"(?<!\w)([A-Za-z_]\w{{2,}})[\"']?\]?\s*(?::\s*[\w.]+\s*)?(?:=>?|:)\s*{MARKED_PATH}(?=\s*(?:[;,)}}\]\n#]|$|//|as\s))",
    re.MULTILINE,
)
# Variables with these names, such as DATA or uploadDir, are also substituted in files other than
# the one that defines them.
SHARED_NAME = re.compile(r"[A-Z][A-Z0-9_]{2,}|\w+(?:[dD]ir|[pP]ath|[fF]ile|[fF]older|[rR]oot)")
# A lookahead for the text after a name. It rejects a name that is assigned, called or used as a
# module, as in `path.join`.
NOT_A_DEFINITION = (
    r"(?![\w-]|\s*(?:=(?![=>])|:(?!:)|\()|[\"']\]\s*=(?!=)"
    r"|\.(?:join|dirname|resolve|basename|extname|exists|relative|normalize|isAbsolute|sep)\b)"
)
# These match the text directly before a name: any dotted name, or a qualifier such as `self.`,
# `$this->` or `Config::`.
OWNER = re.compile(r"[\w$.]+\Z")
MEMBER = re.compile(r"(?:[\w$]+(?:\.|->|::))+\Z")


def evaluate_paths(texts: Mapping[str, str], *, working_dir: str = ".") -> dict[str, str]:
    """Return the source texts, keyed by file path, with their path expressions evaluated.

    `working_dir` is the program's working directory.
    """
    evaluated = {path: apply_rules(mark_base_paths(text, path)) for path, text in texts.items()}
    # For each file, these map variable names to paths: the variables that the file assigns, and
    # those that were last substituted into it.
    names_by_file = {path: find_path_assignments(text) for path, text in evaluated.items()}
    substituted: dict[str, Mapping[str, str]] = {}
    for _round in range(ROUNDS):
        shared_names = {
            name: value
            for names in names_by_file.values()
            for name, value in names.items()
            if SHARED_NAME.fullmatch(name)
        }
        for path, text in evaluated.items():
            names = {
                name: value
                for name, value in (shared_names | names_by_file[path]).items()
                if name in text
            }
            if names and names != substituted.get(path):
                substituted[path] = names
                evaluated[path] = apply_rules(substitute_names(text, names))
                names_by_file[path] |= find_path_assignments(evaluated[path])
    return {
        path: text.replace(
            f"{START_MARKER}{WORKING_DIR}", f"{START_MARKER}{WORKING_DIR}/{working_dir}"
        )
        for path, text in evaluated.items()
    }


def find_path_assignments(text: str) -> dict[str, str]:
    """Map variable names to the paths assigned to them, ignoring comments."""
    matches = PATH_ASSIGNMENT.finditer(text) if START_MARKER in text else ()
    return {
        match[1]: match[2]
        for match in matches
        if not COMMENT.match(text, text.rfind("\n", 0, match.start()) + 1)
    }


def mark_base_paths(text: str, path: str) -> str:
    """Replace the expressions that other paths derive from, such as `__file__`, with paths."""
    text = DATA_FILE_ASSIGNMENT.sub(
        lambda match: "=" + match[1] + mark_path(f"{WORKING_DIR}/{match[2]}"), text
    )
    if not any(word in text for word in PATH_KEYWORDS):
        return text
    package_root = "src" if path.startswith("src/") else "."
    text = MODULE_RELATIVE_URL.sub(lambda match: f'join(__dirname, "{match[1]}")', text)
    text = SEPARATOR.sub("'/'", text)
    text = LARAVEL_PATH_HELPER.sub(lambda match: f"join({mark_path(match[1])}, ", text)
    for pattern, template in ANCHORS:
        text = pattern.sub(
            lambda _match, place=template: mark_path(place.format(file=path, package=package_root)),  # type: ignore[misc]
            text,
        )
    return RELATIVE_PATH_OBJECT.sub(mark_relative_path, text)


def mark_relative_path(match: re.Match[str]) -> str:
    """Rewrite the start of a call such as `Path("data"` as a join with the working directory."""
    path = match[1]
    if path.startswith("/"):
        return match[0]
    return "join(" + mark_path(f"{WORKING_DIR}/{path}")


def apply_rules(text: str) -> str:
    """Apply the rules repeatedly until the text stops changing.

    Expressions are assumed not to span blank lines.
    """
    parts = text.split("\n\n")
    for number, part in enumerate(parts):
        # A part without an evaluated path starts out as unchanged, which skips the loop.
        before = "" if START_MARKER in part else part
        while before != part:
            before = part
            for pattern, rule in RULES:
                part = pattern.sub(rule, part)
        parts[number] = part
    return "\n\n".join(parts)


def substitute_names(text: str, names: Mapping[str, str]) -> str:
    """Replace references to path variables with their values.

    This includes attributes (`config.dataDir`) and keys (`config["UPLOAD_FOLDER"]`). Assignment
    targets and modules such as `path` are left alone.
    """
    pieces: list[str] = []
    end = 0
    alternatives = "|".join(sorted(names, key=len, reverse=True))
    for match in re.finditer(rf"\$?\b({alternatives})\b{NOT_A_DEFINITION}", text):
        span = find_reference_span(text, match, end)
        if span is not None:
            reference_start, reference_end = span
            pieces.append(text[end:reference_start])
            pieces.append(f"\x01{names[match[1]]}\x02")
            end = reference_end
    return "".join([*pieces, text[end:]])


def find_reference_span(text: str, match: re.Match[str], min_offset: int) -> tuple[int, int] | None:
    """Return the start and end offsets of the expression that refers to the matched name.

    Return None if the match is part of a string or of another name.
    """
    start, end = match.span()
    before = text[max(min_offset, start - 2) : start]
    if before.endswith(("['", '["')) and text[end : end + 2] in {"']", '"]'}:
        # The name is a key, as in config["NAME"]. Search up to 80 characters back for `config`.
        start, end = start - 2, end + 2
        owner = OWNER.search(text, max(min_offset, start - 80), start)
        return (owner.start(), end) if owner else None
    if before.endswith((".", "->", "::")):
        owner = MEMBER.search(text, max(min_offset, start - 80), start)
        return (owner.start(), end) if owner else None
    previous_character = before[-1:]
    # PHP interpolates $name even inside a string.
    in_string = previous_character in {"'", '"', "`", "/"} and not match[0].startswith("$")
    is_part_of_other_name = previous_character in {"-", ":", ">"}
    return None if in_string or is_part_of_other_name else (start, end)
