"""Remove development-only tools and options from start commands.

Some start commands only work in a developer's checkout. They use wrappers or options that load a
.env file, restart the program after each change, locate the project's dependencies, or enable a
debugger.

A package doesn't contain .env, because its variables come from the service configuration.
References to files that the package does contain are kept.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Sequence
from itertools import pairwise
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from builder.detect.application import Application, StartCommand

# Matches shell text in which spaces and operators are literal: '...', "...", \x and $(...).
QUOTED: Final = r"""'[^']*'|"(?:\\.|[^"\\])*"|\\.|\$\((?:[^()]|\([^()]*\))*\)"""
# Splits a line such as `make && ./server` into commands and operators.
COMMAND_OR_OPERATOR: Final = re.compile(
    rf"""(?P<operator>\s*(?:&&|\|\||[|;&])\s*)|(?:{QUOTED}|[^'"\\|;&])+"""
)
WORD: Final = re.compile(rf"""(?:{QUOTED}|[^\s'"\\])+""")
ASSIGNMENT: Final = re.compile(r"[A-Za-z_]\w*=[\s\S]*")
# Matches paths such as `.env`, `.env.local` and `config/app.env`.
ENV_FILE: Final = re.compile(r"(?:\./)?(?:[\w./-]*/)?(?:\.env(?:\.[\w.-]+)?|[\w.-]+\.env)")
# For example, `export $(cat .env | xargs)`.
ENV_FILE_SUBSTITUTION: Final = re.compile(r"\$\(.*\.env\b.*\)")
# Commands that run a program from the application's dependencies.
RUNNERS: Final = ("npx", "bunx", "npm exec", "pnpm exec", "yarn exec")
ALLEXPORT_COMMANDS: Final = (
    ["set", "-a"],
    ["set", "+a"],
    ["set", "-o", "allexport"],
    ["set", "+o", "allexport"],
)


class Wrapper(Struct, frozen=True, kw_only=True):
    """A program that launches the command that follows its options.

    `value_options` lists the options that take a value. `interpreter` is the interpreter that the
    wrapper uses when it is given only a script.
    """

    value_options: Collection[str] = ()
    interpreter: str = ""
    loads_env_file: bool = False


class DevelopmentOptions(Struct, frozen=True, kw_only=True):
    """The development-only options of a program.

    `flags` lists the flags, and `value_options` lists the options that take a value.
    `kept_value_options` lists options that take a value but must be kept. If `runs_script` is true,
    the program runs a script, and any options after the script belong to the script.
    """

    flags: Collection[str] = ()
    value_options: Collection[str] = ()
    kept_value_options: Collection[str] = ()
    runs_script: bool = False


TS_NODE_DEV: Final = Wrapper(
    value_options=("--watch", "--ignore-watch", "--interval", "--debounce", "-P", "--project"),
    interpreter="ts-node",
)
WRAPPERS: Final = {
    "dotenv": Wrapper(value_options=("-e", "-f", "--file", "-v", "-c", "-p"), loads_env_file=True),
    "dotenv run": Wrapper(loads_env_file=True),
    "dotenvx run": Wrapper(
        value_options=("-f", "--env-file", "-fk", "--env-keys-file", "-e", "--env"),
        loads_env_file=True,
    ),
    "env-cmd": Wrapper(
        value_options=("-f", "--file", "-r", "--rc-file", "-e", "--environments"),
        loads_env_file=True,
    ),
    "nodemon": Wrapper(
        value_options=(
            "-w",
            "--watch",
            "-e",
            "--ext",
            "-i",
            "--ignore",
            "-d",
            "--delay",
            "--config",
            "--cwd",
            "-s",
            "--signal",
            "-x",
            "--exec",
        ),
        interpreter="node",
    ),
    "forever start": Wrapper(
        value_options=("-l", "-o", "-e", "-m", "-p", "--uid", "--id", "--pidFile", "--minUptime"),
        interpreter="node",
    ),
    "node-dev": Wrapper(value_options=("--watch", "--ignore"), interpreter="node"),
    "supervisor": Wrapper(
        value_options=(
            "-w",
            "--watch",
            "-i",
            "--ignore",
            "-e",
            "--extensions",
            "-p",
            "-x",
            "--exec",
        ),
        interpreter="node",
    ),
    "ts-node-dev": TS_NODE_DEV,
    "tsnd": TS_NODE_DEV,
    "tsx watch": Wrapper(
        value_options=("--ignore", "--include", "--exclude", "--tsconfig"), interpreter="tsx"
    ),
    "watchmedo auto-restart": Wrapper(
        value_options=(
            "-d",
            "--directory",
            "-p",
            "--pattern",
            "--patterns",
            "-i",
            "--ignore-pattern",
            "--ignore-patterns",
            "--signal",
            "--kill-after",
            "--interval",
            "--debounce-interval",
        )
    ),
    "watchfiles": Wrapper(
        value_options=(
            "--ignore-paths",
            "--target-type",
            "--filter",
            "--args",
            "--sigint-timeout",
            "--sigkill-timeout",
        )
    ),
    "rerun": Wrapper(
        value_options=(
            "-d",
            "--dir",
            "-p",
            "--pattern",
            "-s",
            "--signal",
            "-i",
            "--ignore",
            "-n",
            "--name",
        )
    ),
    "uv run": Wrapper(
        value_options=(
            "--with",
            "--extra",
            "--group",
            "--package",
            "--env-file",
            "-p",
            "--python",
            "--project",
            "--directory",
        ),
        interpreter="python3",
    ),
    **dict.fromkeys(("poetry run", "pipenv run", "pdm run", "rye run", "hatch run"), Wrapper()),
}
NODE_OPTIONS: Final = DevelopmentOptions(
    flags=(
        "--watch",
        "--watch-preserve-output",
        "--inspect",
        "--inspect-brk",
        "--inspect-wait",
        "--hot",
        "--no-clear-screen",
    ),
    value_options=("--watch-path", "--watch-kill-signal"),
    kept_value_options=(
        "-r",
        "--require",
        "--import",
        "--loader",
        "--experimental-loader",
        "-C",
        "--conditions",
        "--tsconfig",
    ),
    runs_script=True,
)
RELOAD_OPTIONS: Final = DevelopmentOptions(
    flags=("--reload",),
    value_options=(
        "--reload-dir",
        "--reload-include",
        "--reload-exclude",
        "--reload-delay",
        "--reload-engine",
        "--reload-extra-file",
        "--reload-paths",
    ),
)
OPTIONS_BY_PROGRAM: Final = {
    **dict.fromkeys(("node", "tsx", "ts-node", "bun", "deno"), NODE_OPTIONS),
    **dict.fromkeys(("uvicorn", "gunicorn", "hypercorn", "granian", "litestar"), RELOAD_OPTIONS),
    **dict.fromkeys(
        ("flask", "quart"),
        DevelopmentOptions(
            flags=("--debug", "--reload", "--debugger"), value_options=("--extra-files",)
        ),
    ),
}
ENV_FILE_OPTIONS: Final = ("--env-file", "--env-file-if-exists")
PRODUCTION_COMMANDS: Final = {"fastapi dev": "fastapi run", "pm2 start": "pm2-runtime start"}
NESTED_WRAPPERS_MAX: Final = 5  # Wrappers can be nested, as in `dotenv -- nodemon app.js`.
# The options of a wrapper that its interpreter, ts-node, also needs.
TS_NODE_FLAGS: Final = frozenset({"--transpile-only", "-T", "--files", "--swc", "--esm"})


def strip_development_tools(start: StartCommand, application: Application) -> StartCommand:
    """Strip the development-only parts from a start command and list them in `removed_parts`."""
    rewriter = CommandRewriter(application)
    pieces: list[str] = []
    operator = ""
    for match in COMMAND_OR_OPERATOR.finditer(start.command):
        if match["operator"]:
            operator = match["operator"]
            continue
        text = match[0]
        words = WORD.findall(text)
        remaining = rewriter.rewrite(words)
        if not remaining:
            continue
        if pieces:
            pieces.append(operator)
        if remaining == words:
            pieces.append(text)
        else:
            trailing_space = " " if text[-1].isspace() else ""
            pieces.append(" ".join(remaining) + trailing_space)
    if not rewriter.removed or not pieces:
        return start
    return replace(
        start, command="".join(pieces).strip(), removed_parts=tuple(dict.fromkeys(rewriter.removed))
    )


class CommandRewriter(Struct):
    """A rewriter for the commands in one line of shell code.

    Each command is represented as a list of words that retain their quotes.
    """

    application: Application
    removed: list[str] = field(default_factory=list)

    def rewrite(self, words: list[str]) -> list[str]:
        """Return the words to keep, or an empty list if the command only loads a .env file."""
        if self.only_loads_env_file(words):
            self.removed.append(" ".join(words))
            return []
        prefix_length = 0
        for word in words:
            if not (ASSIGNMENT.fullmatch(word) or word in {"exec", "env"}):
                break
            prefix_length += 1
        prefix, rest = words[:prefix_length], words[prefix_length:]
        # For example, `env $(cat .env | xargs) node server.js`.
        if substitutions := [word for word in rest if ENV_FILE_SUBSTITUTION.fullmatch(word)]:
            self.removed += substitutions
            rest = [word for word in rest if word not in substitutions]
        runner = next(
            (name.split() for name in RUNNERS if " ".join(rest).startswith(f"{name} ")), []
        )
        rest = rest[len(runner) :]
        original_program = rest[:1]
        for _ in range(NESTED_WRAPPERS_MAX):
            previous = rest
            rest = self.strip_options(self.strip_wrapper(rest))
            if rest == previous:
                break
        if rest[:1] != original_program:
            runner = []  # The runner launched a wrapper that has been removed.
        return [*prefix, *runner, *rest]

    def only_loads_env_file(self, words: list[str]) -> bool:
        if len(words) == 2 and words[0] in {"source", "."}:
            return self.is_missing_env_file(words[1])
        if len(words) > 1 and words[0] == "export":
            return all(map(ENV_FILE_SUBSTITUTION.fullmatch, words[1:]))
        return words in ALLEXPORT_COMMANDS

    def is_missing_env_file(self, word: str) -> bool:
        """Return whether the word names a .env file that the package doesn't contain."""
        path = unquote(word)
        if not ENV_FILE.fullmatch(path):
            return False
        return not self.application.has(path.removeprefix("./"))

    def strip_wrapper(self, words: list[str]) -> list[str]:
        """Remove a leading wrapper and return the command that it would launch."""
        # The name of a wrapper has one or two words.
        candidates = (" ".join(words[:2]), *words[:1])
        name = next(
            (name for name in candidates if name in WRAPPERS or name in PRODUCTION_COMMANDS), None
        )
        if name is None:
            return words
        if name in PRODUCTION_COMMANDS:
            self.removed.append(name)
            return [*PRODUCTION_COMMANDS[name].split(), *words[2:]]
        wrapper = WRAPPERS[name]
        options, rest = split_options(words[len(name.split()) :], wrapper.value_options)
        if name == "dotenv" and rest[:1] == ["run"]:  # This is the syntax of python-dotenv.
            _, rest = split_options(rest[1:], ())
        if wrapper.loads_env_file:
            values = (unquote(option.rpartition("=")[2]) for option in options)
            files = [value for value in values if ENV_FILE.fullmatch(value)]
            # This is the syntax of env-cmd before version 9.
            if rest and ENV_FILE.fullmatch(unquote(rest[0])):
                files, rest = [rest[0]], rest[1:]
            # Keep the wrapper if it launches nothing, or if the package contains its .env files.
            if not rest or (files and not any(map(self.is_missing_env_file, files))):
                return words
        self.removed.append(name)
        if wrapper.interpreter:
            return self.build_interpreter_command(name, options, rest)
        # The first argument may be an entire quoted command, optionally followed by paths.
        return WORD.findall(unquote(rest[0])) if rest and " " in rest[0] else rest

    def build_interpreter_command(
        self, name: str, options: list[str], rest: list[str]
    ) -> list[str]:
        """Return the interpreter and the script that the named wrapper would run."""
        interpreter = WRAPPERS[name].interpreter
        if name == "uv run":
            if "-m" in options or "--module" in options:
                return [interpreter, "-m", *rest]
            if rest and rest[0].endswith(".py"):
                return [interpreter, *rest]
            return rest
        if name == "nodemon" and "-x" not in options and "--exec" not in options:
            options = [*options, *self.read_nodemon_exec_option()]
        for option, value in pairwise(options):
            if option in {"-x", "--exec"}:  # This option replaces the wrapper's interpreter.
                return [*WORD.findall(unquote(value)), *rest]
        if interpreter == "node" and rest and rest[0].endswith(".ts"):
            interpreter = "ts-node"
        kept_options = [option for option in options if option in TS_NODE_FLAGS]
        arguments = rest or ["."]
        return [interpreter, *kept_options, *arguments]

    def read_nodemon_exec_option(self) -> list[str]:
        """Return the `exec` setting in nodemon's configuration as an option, or an empty list."""
        config = (
            self.application.read_table("nodemon.json")
            or self.application.read_table("package.json").get("nodemonConfig")
            or {}
        )
        return ["--exec", str(config["exec"])] if config.get("exec") else []

    def strip_options(self, words: list[str]) -> list[str]:
        """Return the command without the program's development-only options."""
        program = words[0].rpartition("/")[2] if words else ""
        options = OPTIONS_BY_PROGRAM.get(program, DevelopmentOptions())
        kept_words, rest = words[:1], words[1:]
        while rest:
            name, equals_sign, value = rest[0].partition("=")
            takes_value = name in {
                *options.value_options,
                *options.kept_value_options,
                *ENV_FILE_OPTIONS,
            }
            word_count = 2 if takes_value and not equals_sign else 1
            # The first word that is neither an option nor a subcommand (`deno run`, `bun x`) is the
            # script. The remaining options belong to it.
            if options.runs_script and not name.startswith("-") and name not in {"run", "x"}:
                break
            if name in ENV_FILE_OPTIONS:
                next_word = rest[1] if len(rest) > 1 else ""
                should_remove = self.is_missing_env_file(value or next_word)
            else:
                should_remove = name in options.flags or name in options.value_options
            if should_remove:
                self.removed.append(" ".join(rest[:word_count]))
            else:
                kept_words += rest[:word_count]
            rest = rest[word_count:]
        return [*kept_words, *rest]


def split_options(
    words: Sequence[str], value_options: Collection[str]
) -> tuple[list[str], list[str]]:
    """Split words into the leading options with their values, and the remaining arguments."""
    index = 0
    while index < len(words) and words[index].startswith("-"):
        if words[index] == "--":
            return list(words[:index]), list(words[index + 1 :])
        index += 2 if words[index] in value_options else 1
    return list(words[:index]), list(words[index:])


def unquote(text: str) -> str:
    """Remove shell quoting, or return the text unchanged if the quoting is incomplete."""
    try:
        return " ".join(shlex.split(text))
    except ValueError:
        return text
