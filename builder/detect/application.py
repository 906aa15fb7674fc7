"""Data types for the input and the results of application detection.

Detection inspects an application's source files in order to generate a plan (a build recipe). It
explains its decisions to the user as findings, each of which names the file that it is based on. A
finding is marked as `guessed` when the application doesn't declare it, so that it rests on a
convention or on there being only one candidate.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any

from msgspec import Struct, field

from builder.detect.compose_file import ComposeFile
from hart import toml
from hart.config import json_text
from steadlib.errors import FormatError, SteadError
from steadlib.limits import LOCK_FILE_MAX

# Matches tests, examples and documentation, such as "docs/index.rst", "test_a.py" or "a.spec.ts".
# Paths under src/main/ are exempt because they contain Java package names, such as com/example.
TEST_PATH = re.compile(
    r"^(?!(?:.*/)?src/main/)(?:(?:.*/)?(?:_?te?sts?|__tests__|spec|e2e|examples?|docs|benches|benchmarks)/"
    r"|(?:.*/)?(?:test_|conftest)|.*[._](?:test|spec)\.[a-z]+$|.*Test\.php$)"
)

# The shebang line identifies the language of a script that has no file extension.
SHEBANG = re.compile(
    r"#![^\n]*?[/ ](node|tsx|python|ruby|php|bash|sh)[\d.]*(?:[ \t]|$)", re.MULTILINE
)
EXTENSIONS_BY_INTERPRETER = {
    "node": ".js",
    "tsx": ".ts",
    "python": ".py",
    "ruby": ".rb",
    "php": ".php",
    "bash": ".sh",
    "sh": ".sh",
}
# Matches a placeholder of a start command, such as {port}, but not ${port} or {{port}}.
PLACEHOLDER = re.compile(r"(?<![{$])\{(host|port|name|prefix|data|brace)\}")


def escape_placeholders(command: str) -> str:
    """Protect text such as {name} in a declared command. A second call changes nothing."""
    return PLACEHOLDER.sub(
        lambda match: match[0] if match[1] == "brace" else f"{{brace}}{match[1]}}}", command
    )


def detect_language(path: str, text: str) -> str:
    """Return a source file's extension, or infer it from the shebang (e.g. for bin/www)."""
    if suffix := PurePosixPath(path).suffix:
        return suffix
    shebang = SHEBANG.match(text)
    return EXTENSIONS_BY_INTERPRETER[shebang[1]] if shebang else ""


class Application(Struct, frozen=True, kw_only=True):
    """An in-memory snapshot of an application's source directory.

    `name` is the name of the directory, and `files` lists all of its files, shallowest first.
    `texts` holds the contents of the files that may be relevant to detection.

    `read_errors` holds the read errors of essential files, such as package.json. The error is
    raised when the file is requested. `skip_reasons` maps each source file that wasn't read to the
    reason.
    """

    name: str
    files: tuple[str, ...]
    texts: Mapping[str, str]
    read_errors: Mapping[str, SteadError] = field(default_factory=dict)
    skip_reasons: Mapping[str, str] = field(default_factory=dict)
    # Maps the unreadable files that only provide hints, such as .env.example, to the cause.
    unreadable_hints: Mapping[str, str] = field(default_factory=dict)
    # The commands from another file that take the place of a Procfile.
    process_commands: Mapping[str, str] = field(default_factory=dict)
    # The workspaces that the application belongs to, keyed by the kind of package manager.
    workspaces: Mapping[str, Workspace] = field(default_factory=dict)
    process: str = ""  # The selected Procfile process.
    # The processes that already have a plan. The unnamed plan counts as "web".
    planned_processes: frozenset[str] = frozenset()
    # The top-level lock files that only show which compilers a build needs.
    lock_texts: Mapping[str, str] = field(default_factory=dict)
    guess_index: int = 0  # Selects one of several guesses for the start command.
    # The selected Compose files, and the other top-level ones, once Compose has read them.
    compose: ComposeFile = field(default_factory=lambda: ComposeFile({}, ()))
    other_compose_files: tuple[ComposeFile, ...] = ()

    def select_guess(self, guesses: Sequence[StartCommand]) -> StartCommand | None:
        """Return the selected guess, or the last one if there are too few."""
        return guesses[min(self.guess_index, len(guesses) - 1)] if guesses else None

    def has(self, path: str) -> bool:
        return path in self.files

    def find_first(self, *paths: str) -> str | None:
        """Return the first of the given paths that exists, or None."""
        return next((path for path in paths if path in self.files), None)

    def find_by_name(self, name: str) -> list[str]:
        """Return the paths of all files with the given base name."""
        return [path for path in self.files if PurePosixPath(path).name == name]

    def text(self, path: str) -> str:
        """Return the contents of a file, or an empty string if it doesn't exist."""
        if error := self.read_errors.get(path):
            raise error
        return self.texts.get(path, "")

    def read_table(self, path: str) -> dict[str, Any]:
        """Parse a JSON or TOML file.

        Return an empty dict if the file doesn't exist. Raise FormatError if it is invalid.
        """
        text = self.text(path)
        if path not in self.texts:
            return {}
        if not path.endswith(".json"):
            return toml.loads(text, thing=path, limit=LOCK_FILE_MAX)
        data = json_text.loads(text, thing=path)
        if not isinstance(data, dict):
            raise FormatError(path, "is not a JSON object")
        return data

    def iter_sources(self, *suffixes: str) -> Iterator[tuple[str, str]]:
        """Yield (path, text) for the source files with these extensions, excluding tests."""
        return (
            (path, text)
            for path, text in self.texts.items()
            if detect_language(path, text) in suffixes and not TEST_PATH.search(path)
        )

    def search(self, pattern: re.Pattern[str], *suffixes: str) -> SourceMatch | None:
        """Return the first match in the source code, or None."""
        return next(self.search_all(pattern, *suffixes), None)

    def search_all(self, pattern: re.Pattern[str], *suffixes: str) -> Iterator[SourceMatch]:
        for path, text in self.iter_sources(*suffixes):
            for match in pattern.finditer(text):
                yield SourceMatch(path, text.count("\n", 0, match.start()) + 1, match)


class Workspace(Struct, frozen=True, kw_only=True):
    """An ancestor directory that is required to build the application.

    `kind` is the kind of package manager, and `root` is a snapshot of the workspace root.
    `member` is the application's path within the workspace. `file` is the file that lists the
    members. It is empty if the application merely depends on sibling directories.
    """

    kind: str
    root: Application
    member: str
    file: str = ""

    @property
    def path_to_root(self) -> str:
        """The relative path from the application to the workspace root."""
        return "/".join([".."] * len(PurePosixPath(self.member).parts))


class SourceMatch(Struct, frozen=True):
    """A regular expression match in a source file."""

    file: str
    line: int
    match: re.Match[str]

    @property
    def location(self) -> str:
        return f"{self.file}:{self.line}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """A detected fact that is reflected in the generated plan.

    `what` describes the fact, `file` is the file that it comes from, and `key` is the plan key that
    holds it. `seen` is true if the fact was observed during a trial run of the program.
    `skipped` is true if the finding describes something that the plan omits.
    """

    what: str
    file: str = ""
    key: str = ""
    guessed: bool = False
    seen: bool = False
    skipped: bool = False

    def __post_init__(self) -> None:
        if self.file.rpartition(":")[2].isdecimal():  # A match in source code is no declaration.
            object.__setattr__(self, "guessed", True)

    @property
    def label(self) -> str:
        if self.seen:
            return "seen"
        if self.skipped:
            return "skipped"
        if self.guessed:
            return "guessed"
        return "found" if self.file else "note"

    def __str__(self) -> str:
        details: list[str] = []
        if self.file:
            details.append(self.file)
        if self.key:
            details.append(f"to change: {self.key}")
        if not details:
            return f"{self.label}: {self.what}"
        return f"{self.label}: {self.what} ({', '.join(details)})"

    @property
    def comment(self) -> str:
        """The finding formatted as a comment to place next to its key in the plan."""
        source = f" ({self.file})" if self.file else ""
        return f"# {self.label}: {self.what}{source}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Port:
    """The port that the program listens on, and how to pass the number to the program.

    The number is passed in an environment variable or a command-line option, unless it is
    hard-coded (`fixed`). In `value` and `option`, {port} stands for the configured port. If there
    is neither a variable nor an option, the start command already contains the port.

    `place` is where the port was detected, such as "app.py:12". If the detected port was privileged
    (below 1024), `asked` is that port and `number` is its replacement.
    """

    number: int
    place: str = ""
    variable: str = ""
    value: str = "{port}"
    option: str = ""
    fixed: bool = False
    asked: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class TrialResult:
    """The behavior that was observed during a trial run of the program.

    A trial run starts the program once in a sandbox, to check the guesses in a generated plan. The
    result is cached as JSON under these field names.

    - `listens`: whether the program opened a port.
    - `after_s`: the time that the program took to start listening.
    - `port`: how to change the program's port, if the plan guessed differently.
    - `health`: the HTTP path that responded, or None if the port merely accepted connections.
    - `written`: the paths that the program changed in its code directory. Directories end with a
      slash.
    - `temporary_databases`: the databases that the program left in /tmp.
    - `needs`: the environment variables without which the program exits.
    - `refused`: the bind name of the service that the program couldn't connect to.
    - `problem`: the reason why the program didn't run. `advice` suggests a fix.
    - `base_problem`: the reason why the program ran only with the build machine's software.
    - `depends_on_code`: whether a change to the code might make the program run.
    - `was_slow`: whether the program was so slow that another run might reveal more.
    - `unwell`: the HTTP error status that the health check path returned.
    - `arguments`: the arguments that were missing from the start command.
    - `beside`: the reason why two instances can't run concurrently on the same data. It is an empty
      string if they can, and None if that is unknown.
    - `shares`: whether both instances used the same data, in which case `beside` is also valid for
      a stateful program.
    - `has_finished`: whether the program exited without any sign of an error, as a tool does.
    - `guess_index`: which guess for the start command was run.
    """

    listens: bool = False
    port: Port | None = None
    after_s: float = 0.0
    health: str | None = None
    written: tuple[str, ...] = ()
    needs: tuple[str, ...] = ()
    refused: str = ""
    problem: str = ""
    advice: str = ""
    depends_on_code: bool = False
    was_slow: bool = False
    unwell: int = 0
    arguments: str = ""
    beside: str | None = None
    shares: bool = False
    base_problem: str = ""
    temporary_databases: tuple[str, ...] = ()
    has_finished: bool = False
    guess_index: int = 0


class StartCommand(Struct, frozen=True, kw_only=True):
    """The shell command that runs the program in the foreground, without a leading `exec`.

    {host} and {port} stand for the configured address and port. {name} and {prefix} stand for the
    package's name and directory, and {brace} for an opening brace.

    `file` is the file that declares the command. It is empty if the command follows a convention,
    which `note` then explains. `removed_parts` lists the development-only parts that were stripped
    from the command.
    """

    command: str
    file: str = ""
    note: str = ""
    removed_parts: tuple[str, ...] = ()
    variables: Mapping[str, str] = field(default_factory=dict)  # These apply only to this command.


class Toolchain(Struct, frozen=True):
    """The `build_deps` of a plan, and the libraries that its compiled code needs in `deps`."""

    tools: tuple[str, ...] = ()
    libraries: tuple[str, ...] = ()


class Detected(Struct, frozen=True, kw_only=True):
    """A description of how to build and start an application.

    The `build` and `install` steps are lines of shell code. `start` is None if the package has no
    service.
    """

    kind: str
    file: str  # The file that identifies the kind of application.
    version: str = ""
    description: str = ""
    # The package that provides the interpreter. It becomes a dependency of the plan.
    runtime: str = ""
    toolchain: Toolchain = Toolchain()
    # Whether the package bundles the shared libraries that its programs need.
    host_libraries: bool = True
    lock_file: str | None = None
    lock_member: str = ""  # The workspace member whose dependencies are taken from the lock file.
    # The directory in which the locked dependencies are installed before the steps run.
    lock_install_dir: str = ""
    lock_command: str = ""  # The command that creates the lock file if it is missing.
    needs_network: bool = False  # Whether the steps need network access even with a lock file.
    build: tuple[str, ...] = ()
    install: tuple[str, ...] = ()
    bin_dirs: tuple[str, ...] = ()
    environment: Mapping[str, str] | None = None
    # The variables that differ if the package uses the host's interpreter.
    host_environment: Mapping[str, str] = field(default_factory=dict)
    start: StartCommand | None = None
    pre_start_command: StartCommand | None = None  # A command that runs before every start.
    # The paths that the program reads from its working directory, or None if it must run in its
    # code directory.
    runtime_files: tuple[str, ...] | None = None
    lists_working_dir: bool = False  # Whether the program lists its working directory.
    port: Port | None = None
    # The path for the HTTP health check. If None, the trial run looks for one.
    health_path: str | None = None
    # The public directories of the package, keyed by URL path.
    assets: Mapping[str, str] = field(default_factory=dict)
    static: Mapping[str, str] = field(default_factory=dict)  # Those that the program doesn't serve.
    tool_caches: tuple[str, ...] = ()  # The tool caches that are kept between builds.
    source_suffixes: tuple[str, ...] = ()  # The extensions of the source files.
    findings: tuple[Finding, ...] = ()
    workspace: Workspace | None = None  # The workspace in whose root the steps run.
    # Additional files to write to the plan directory.
    files: Mapping[str, str] = field(default_factory=dict)

    @property
    def deps(self) -> tuple[str, ...]:
        return tuple(filter(None, (self.runtime, *self.toolchain.libraries)))
