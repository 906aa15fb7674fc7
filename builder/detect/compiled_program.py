"""Detect the start command and the runtime files of a compiled program."""

from __future__ import annotations

import re
import shlex
from pathlib import PurePosixPath

from msgspec.structs import replace

from builder.detect.application import Application, Detected, StartCommand
from builder.detect.docker_and_procfile import declared
from builder.detect.port import detect_port
from builder.detect.release import list_invoked_programs, normalize_script_path
from builder.detect.shell_commands import split_words

# Matches code that accepts connections, such as `http.ListenAndServe(` or `ServerSocket`.
SERVER_CODE = re.compile(
    r"(?i)\blisten|\bserve|\baccept\(|\bbind\(|\.run\(|HttpServer|ServerSocket|\brocket::|SpringApplication"
)
# Matches code that runs forever, such as `while (true)`, Go's `for {` or a ticker.
MAIN_LOOP = re.compile(
    r"while\s*\(\s*(?:1|true)\s*\)|for\s*\(\s*;\s*;\s*\)|^\s*for \{|\bloop "
    r"\{|time\.Tick|NewTicker|signal\.Notify|\bpause\(\)",
    re.MULTILINE,
)

GO_EMBED_DIRECTIVE = re.compile(r"^//go:embed (.+)$", re.MULTILINE)
# Matches Rust code whose strings aren't runtime paths: compile-time includes and option names.
NON_RUNTIME_STRINGS = re.compile(
    r"include_(?:str|bytes|dir)!\([^;]*?\)|migrate!\([^)]*\)|#\[folder\s*=[^\]]*\]"
    r"|(?:\bArg::new|\.(?:long|get_one|get_many|get_flag|contains_id|value_of))(?:::<[^>]*>)?\([^)]*\)"
)
# Matches code that lists the working directory, or walks directories without following symlinks.
LISTS_DIRECTORY = re.compile(
    r"""["'`]\./?["'`]|\b(?:Getwd|current_dir|getcwd|get_current_dir_name)\(|filepath\.Walk(?:Dir)?\(|\bFiles\.walk|"user\.dir\""""
)


def infer_start(application: Application, *suffixes: str) -> StartCommand | None:
    """Return the start command, taking its arguments from the Procfile.

    Return None if the program isn't long-running, as with a command-line tool.
    """
    if name := declared.select_process(application):
        command = declared.read_processes(application)[name]
        words = command.removeprefix("exec ").split(maxsplit=1)
        return StartCommand(command=" ".join(["{prefix}/bin/{name}", *words[1:]]), file="Procfile")
    match = application.search(SERVER_CODE, *suffixes) or application.search(MAIN_LOOP, *suffixes)
    return StartCommand(command="{prefix}/bin/{name}", note=match.file) if match else None


def find_runtime_files(application: Application, *suffixes: str) -> tuple[str, ...]:
    """Return the top-level files and directories, such as templates, needed at run time.

    These are the paths that the source code or the release command refers to and that aren't
    embedded in the binary.
    """
    texts = dict(application.iter_sources(*suffixes))
    code = "\n".join(NON_RUNTIME_STRINGS.sub("", text) for text in texts.values())
    embedded_names = {
        (PurePosixPath(path).parent / name).parts[0]
        for path, text in texts.items()
        for name in find_embedded_paths(text)
    }
    release = declared.find_release_command(application)
    release_text = release.command if release else ""
    scripts = [
        application.text(normalize_script_path(word))
        for word in list_invoked_programs(release_text)
    ]
    release_text = "\n".join([release_text, *scripts])

    def is_referenced(name: str) -> bool:
        # A string literal, such as "templates" or "./templates/index.html".
        quoted = rf"""["'`](?:\./)?{re.escape(name)}(?:["'`]|/(?!/))"""
        if name not in embedded_names and re.search(quoted, code):
            return True
        # A word in a shell command, such as migrations or ./migrations.
        bare = rf"(?<![\w./-])(?:\./)?{re.escape(name)}(?![\w.-])"
        return re.search(bare, release_text) is not None

    top_level = dict.fromkeys(
        PurePosixPath(path).parts[0]
        for path in application.files
        if PurePosixPath(path).suffix not in suffixes
    )
    return tuple(filter(is_referenced, top_level))


def find_embedded_paths(text: str) -> list[str]:
    """Return the paths in the `go:embed` directives of a Go source file."""
    return [
        name.removeprefix("all:")
        for names in GO_EMBED_DIRECTIVE.findall(text)
        for name in split_words(names)
    ]


def lists_working_directory(application: Application, *suffixes: str) -> bool:
    """Return whether the program lists its working directory."""
    return any(LISTS_DIRECTORY.search(text) for _path, text in application.iter_sources(*suffixes))


def add_source_settings(application: Application, detected: Detected, *suffixes: str) -> Detected:
    """Add the port and the runtime files that the source code names, and steps that copy them."""
    paths = find_runtime_files(application, *suffixes)
    copy_steps = [f'cp -R {shlex.join(paths)} "$out/app"'] if paths else []
    return replace(
        detected,
        install=('mkdir -p "$out/app" "$out/bin"', *copy_steps, *detected.install),
        runtime_files=paths,
        lists_working_dir=lists_working_directory(application, *suffixes),
        port=detected.port or detect_port(application, *suffixes),
        source_suffixes=suffixes,
    )
