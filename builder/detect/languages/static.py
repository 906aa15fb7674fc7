"""Detect static sites, which consist of an index.html and the files next to it."""

from __future__ import annotations

from pathlib import Path, PurePosixPath
from typing import Final

from builder.detect.application import Application, Detected, Port, StartCommand
from builder.detect.configuration.assets import ALL_FILES
from builder.detect.release import adapt_release_command
from builder.detect.runtime_version import build_runtime_dependency

SITE_DIRECTORIES = (
    ".",
    "public",
    "site",
    "www",
    "html",
    "dist",
    "build",
    "docs",
    "_site",
    "htdocs",
    "static",
    "src",
)

# The server script is stored next to the plan and copied into the package.
SERVER_SCRIPT: Final = "serve.py"


def detect(application: Application) -> Detected | None:
    """Detect a static site at the top level or in a conventionally named subdirectory."""
    directory = next(
        (
            name
            for name in SITE_DIRECTORIES
            if application.has(str(PurePosixPath(name, "index.html")))
        ),
        None,
    )
    if directory is None:
        return None
    return Detected(
        kind="static site",
        file=str(PurePosixPath(directory, "index.html")),
        runtime=build_runtime_dependency("python", projects=()),  # Python provides the file server.
        install=build_site_install_steps(directory),
        start=StartCommand(
            command="python3 -m http.server {port} --bind {host}",
            note="Python's built-in web server",
        ),
        # A release script is packaged only if the whole application directory is the site.
        pre_start_command=adapt_release_command(application, names=())
        if directory == "."
        else None,
        port=Port(number=8080),
        health_path="/",
        assets=ALL_FILES,
    )


def build_site_install_steps(directory: str) -> tuple[str, ...]:
    """Return the steps that install a directory whose files are all published.

    Hidden files and directories are removed, except for .well-known.
    """
    return (
        f'cp -R {directory} "$out/app"',
        """find "$out/app" -name '.?*' ! -name .well-known -prune -exec rm -rf {} +""",
    )


def build_page_server() -> tuple[StartCommand, dict[str, str]]:
    """Return the command that serves a static bundle, and the files to add to the plan."""
    text = Path(__file__).with_name("page_server.py").read_text("utf-8")
    note = f"{SERVER_SCRIPT}, which serves index.html for client-side routes"
    command = f"python3 {{prefix}}/{SERVER_SCRIPT} {{host}} {{port}}"
    return StartCommand(command=command, note=note), {SERVER_SCRIPT: text}
