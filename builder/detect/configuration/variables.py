"""Find the environment variables that an application's source code reads.

A variable is required if the program exits without it. This is inferred from the construct that
reads the variable in each language.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from builder.detect.application import Application

NAME: Final = r"([A-Z][A-Z0-9_]+)"
PYTHON_READER: Final = r"\b(?:getenv|environ\.get|(?:get_)?env(?!iron)\w*(?:\.\w+)?|config)"
# Matches the leading arguments of a Python call, with one level of nested calls.
ARGUMENTS: Final = r"(?:[^()]|\([^()]*\)){0,500}?"
# Matches the keyword under which a Python function takes a variable's name.
NAME_KEYWORD: Final = r"\b(?:env|key|name|option|var)\s*=\s*"
# The patterns in both tables are keyed by file extensions and capture the variable's name.
# These reads fail if the variable is unset: `os.environ["X"]`, Ruby's `ENV.fetch("X")` without a
# default, and Rust's `env::var("X").unwrap()`.
REQUIRED_PATTERNS: Final = {
    (".py",): (rf"""(?<!del )\bos\.environ\[["']{NAME}["']\](?!\s*=[^=])""",),
    (".rb", ".ru"): (rf"""\bENV\.fetch\(\s*["']{NAME}["']\s*\)(?!\s*(?:\{{|do\b))""",),
    (".go",): (rf"""`[^`\n]*\benv:"{NAME},required""",),
    (".rs",): (rf"""\benv::var(?:_os)?\(\s*"{NAME}"\s*\)\s*\.(?:unwrap|expect)\(""",),
}
# All other reads, such as `os.getenv("X")`, `process.env.X` or the Go struct tag `env:"X"`.
OPTIONAL_PATTERNS: Final = {
    (".py",): (
        rf"""{PYTHON_READER}\((?:\s*|{ARGUMENTS}{NAME_KEYWORD})["']{NAME}["']""",
        rf"""\benviron\[["']{NAME}["']\](?!\s*=[^=])""",
    ),
    (".js", ".mjs", ".cjs", ".ts", ".mts", ".tsx"): (
        rf"\b(?:process|import\.meta|Bun)\.env\.{NAME}\b",
        rf"""\b(?:process|Bun)\.env\[["']{NAME}["']\]""",
    ),
    (".rb", ".ru"): (rf"""\bENV(?:\.fetch\(|\[)\s*["']{NAME}["']""",),
    (".php",): (rf"""(?:\bgetenv\(|\benv\(|\$_(?:ENV|SERVER)\[)\s*["']{NAME}["']""",),
    (".go",): (rf"""\b(?:Getenv|LookupEnv)\(\s*"{NAME}\"""", rf"""`[^`\n]*\benv:"{NAME}[",]"""),
    # These patterns also cover the clap crate.
    (".rs",): (
        rf"""\benv::var(?:_os)?\(\s*"{NAME}\"""",
        rf"""\benv\s*=\s*"{NAME}\"""",
        rf"""\.env\(\s*"{NAME}"\s*\)""",
    ),
    (".java", ".kt"): (rf"""\bgetenv\(\s*"{NAME}\"""",),
}
# These Python calls read a variable by default, unless an argument names another one.
IMPLICIT_READS: Final = {
    "DATABASE_URL": re.compile(
        r"\b(?:dj_database_url\.config|env\.db(?:_url)?)\("
        rf"(?=\s*(?:\)|\w+\s*=))(?!{ARGUMENTS}{NAME_KEYWORD})"
    ),
}
# Matches a field of a settings class that is populated from the environment, such as `TOKEN: str`.
SETTINGS_FIELD: Final = re.compile(rf"^[ \t]+{NAME}[ \t]*:[^=\n]+(?P<default>=)?", re.MULTILINE)
# Matches pydantic's base class for settings.
SETTINGS_CLASS: Final = re.compile(r"\bBaseSettings\b")
# Variables that belong to the system, to tools, or to the process that launches the program.
SYSTEM_VARIABLE: Final = re.compile(
    r"PORT|HOST|HOSTNAME|PATH|HOME|USER|USERNAME|LOGNAME|SHELL|PWD|TERM|TZ|LANG|LC_\w+|TMP|TEMP|TMPDIR|CI|NO_COLOR|COLORTERM|DISPLAY|DEBUG|"
    r"NODE_ENV|RAILS_ENV|RACK_ENV|FLASK_\w+|DJANGO_SETTINGS_MODULE|PYTHON\w+|NODE_\w+|GEM_\w+|BUNDLE_\w+|GITHUB_\w+|(?:XDG|VITEST|JEST|HTTP|"
    r"REMOTE|REQUEST|QUERY|SCRIPT|DOCUMENT|PHP)_\w+|SERVER_(?:ADDR\w*|HOST|NAME|PORT|PROTOCOL|SOFTWARE)"
)


class Variable(Struct, frozen=True, order=True):
    """An environment variable and the first source location that reads it.

    `is_required` is true if the source code shows that the program exits without the variable.
    `failed_trial` is true if the program actually did so during the trial run.
    """

    name: str
    location: str
    is_required: bool = False
    failed_trial: bool = False


def find_variables(application: Application, *suffixes: str) -> list[Variable]:
    """Return the variables that the source code reads, with the required ones first."""
    variables: dict[str, Variable] = {}

    def record(name: str, location: str, *, is_required: bool) -> None:
        if not SYSTEM_VARIABLE.fullmatch(name):
            variables.setdefault(name, Variable(name, location, is_required))

    for table, is_required in ((REQUIRED_PATTERNS, True), (OPTIONAL_PATTERNS, False)):
        for extensions, patterns in table.items():
            if extensions[0] not in suffixes:  # The first extension identifies the language.
                continue
            for pattern in patterns:
                for usage in application.search_all(re.compile(pattern), *extensions):
                    record(usage.match[1], usage.location, is_required=is_required)
    if ".py" in suffixes:
        for variable in _find_library_reads(application):
            record(variable.name, variable.location, is_required=variable.is_required)
    return sorted(
        variables.values(), key=lambda variable: (not variable.is_required, variable.name)
    )


def _find_library_reads(application: Application) -> Iterator[Variable]:
    """Yield the variables that Python libraries read for the application."""
    for path, text in application.iter_sources(".py"):
        if not SETTINGS_CLASS.search(text):
            continue
        for match in SETTINGS_FIELD.finditer(text):
            line = text.count("\n", 0, match.start()) + 1
            yield Variable(match[1], f"{path}:{line}", is_required=not match["default"])
    for name, call in IMPLICIT_READS.items():
        if read := application.search(call, ".py"):
            yield Variable(name, read.location)
