"""Determine a command's language, and whether the package will contain what it runs.

A Dockerfile's command is written for an image, which has more programs and files than a package.
The command is usable only if it runs an interpreter on one of the application's files, a server
from the application's dependencies, or one of the application's files directly.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Collection, Sequence
from typing import Final

from builder.detect.application import Application
from builder.detect.development import (
    ASSIGNMENT,
    NODE_OPTIONS,
    OPTIONS_BY_PROGRAM,
    RUNNERS,
    split_options,
)
from builder.detect.servers import OPERATOR

INTERPRETERS: Final = {
    "python": ("python", "python3"),
    "node": ("node", "npm", "npx", "yarn", "pnpm", "bun", "tsx", "ts-node"),
    "deno": ("deno",),
    "ruby": ("ruby", "bundle", "rackup", "rails", "rake"),
    "php": ("php", "composer"),
    "java": ("java",),
    "go": ("go",),
    "rust": ("cargo",),
}
# The interpreters whose first argument is a script, as opposed to a subcommand.
SCRIPT_INTERPRETERS: Final = frozenset(
    {"node", "python", "python3", "ruby", "php", "tsx", "ts-node"}
)
SERVERS: Final = {  # Servers whose names identify the language.
    "python": (
        "gunicorn",
        "uvicorn",
        "hypercorn",
        "granian",
        "daphne",
        "waitress-serve",
        "flask",
        "fastapi",
        "streamlit",
        "celery",
        "django-admin",
    ),
    "node": ("next", "nuxt", "nest", "pm2", "pm2-runtime", "remix-serve", "react-router-serve"),
    "ruby": ("puma", "unicorn", "sidekiq"),
}
# Maps programs to the packages that provide them, where the names differ.
PACKAGES_BY_PROGRAM: Final = {
    "django-admin": ("django",),
    "uvicorn": ("uvicorn", "fastapi"),
    "nest": ("@nestjs/cli",),
    "remix-serve": ("@remix-run/serve",),
    "react-router-serve": ("@react-router/serve",),
    "waitress-serve": ("waitress",),
    "pm2-runtime": ("pm2",),
    "tsc": ("typescript",),
}
STANDARD_COMMANDS: Final = frozenset(
    {
        "cd",
        "echo",
        "export",
        "false",
        "mkdir",
        "printf",
        "set",
        "sh",
        "bash",
        "sleep",
        "test",
        "true",
        "[",
    }
)
# Captures the module in an argument such as `app.main:app` or `app:create_app()`.
PYTHON_APP_REFERENCE: Final = re.compile(r"([A-Za-z_][\w.]*):[\w.]+(?:\(\))?")


def split_commands(command: str) -> list[list[str]]:
    """Split shell code into one argument list per program, without leading assignments."""
    # Put each command on its own line. OPERATOR also matches quoted text, which stays as it is.
    lines = OPERATOR.sub(lambda match: "\n" if match[0][0] in ";&|" else match[0], command)
    commands = []
    for part in lines.split("\n"):
        words = split_words(part)
        while words and (ASSIGNMENT.fullmatch(words[0]) or words[0] in {"exec", "env"}):
            words = words[1:]
        runner = next(
            (name.split() for name in RUNNERS if " ".join(words).startswith(f"{name} ")), []
        )
        commands.append(words[len(runner) :])
    return [words for words in commands if words]


def split_words(text: str) -> list[str]:
    """Split shell code into words, falling back to whitespace if the quotes are unbalanced."""
    try:
        return shlex.split(text)
    except ValueError:
        return text.split()


def detect_command_language(command: str) -> str:
    """Return the language of the last recognized program in a command, or an empty string."""
    kind_by_program = {
        name: kind
        for table in (INTERPRETERS, SERVERS)
        for kind, names in table.items()
        for name in names
    }
    language = ""
    for words in split_commands(command):
        for word in words:
            language = kind_by_program.get(posixpath.basename(word), language)
    return language


def is_packaged(
    command: str, application: Application, kind: str, packages: Collection[str]
) -> bool:
    """Return whether the application's package will contain everything that a command runs.

    `packages` contains the names of the application's dependencies.
    """
    return all(
        can_run_program(words, application, kind, packages) for words in split_commands(command)
    )


def can_run_program(
    words: Sequence[str], application: Application, kind: str, packages: Collection[str]
) -> bool:
    """Return whether the package will be able to run a single program invocation."""
    program = words[0]
    if program in INTERPRETERS.get(kind, ()):
        return program not in SCRIPT_INTERPRETERS or has_script(words, application, packages)
    if program in {"sh", "bash"} and len(words) > 1:
        return is_path_available(words[1], application)
    if program in STANDARD_COMMANDS:
        return True
    if "/" in program:
        return is_path_available(program, application)
    names = PACKAGES_BY_PROGRAM.get(program, (program,))
    if not any(
        name in packages or any(package.rpartition("/")[2] == name for package in packages)
        for name in names
    ):
        return False
    modules = [match[1] for word in words[1:] if (match := PYTHON_APP_REFERENCE.fullmatch(word))]
    return kind != "python" or all(has_module(module, application) for module in modules)


def has_script(words: Sequence[str], application: Application, packages: Collection[str]) -> bool:
    """Return whether the script or module that is passed to an interpreter is available."""
    interpreter_options = OPTIONS_BY_PROGRAM.get(words[0], NODE_OPTIONS)
    options, rest = split_options(
        words[1:],
        {*interpreter_options.value_options, *interpreter_options.kept_value_options} - {"-m"},
    )
    if "-m" in options and rest:
        module = rest[0]
        return (
            module.partition(".")[0] in packages
            or has_module(module, application)
            or module == "http.server"
        )
    needs_no_script = any(option in {"-c", "-e", "-S", "--eval"} for option in options)
    if needs_no_script or not rest:
        return True
    return is_path_available(rest[0], application)


def is_path_available(path: str, application: Application) -> bool:
    """Return whether a file exists, or is in a directory that the build presumably creates."""
    path = posixpath.normpath(path)
    if path.startswith(("/", "..")):
        return False
    top_directory = path.partition("/")[0]
    files = (path, *(f"{path}{suffix}" for suffix in (".js", ".mjs", ".cjs", "/index.js")))
    is_generated = "/" in path and not any(
        file.startswith(f"{top_directory}/") for file in application.files
    )
    return path == "." or is_generated or application.find_first(*files) is not None


def has_module(name: str, application: Application) -> bool:
    """Return whether the application contains the given Python module."""
    path = name.replace(".", "/")
    candidates = (
        f"{prefix}{path}{suffix}"
        for prefix in ("", "src/")
        for suffix in (".py", "/__init__.py", "/__main__.py")
    )
    return application.find_first(*candidates) is not None
