"""Render the entries of a plan's [service] table, other than the run command."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Sequence

from builder.detect.application import Detected
from builder.detect.configuration.settings import Setting
from builder.detect.configuration.toml_text import quote_string, render_entries
from builder.detect.writes import DataPath
from builder.plan.initial_data import get_data_name


def render_directory_comment(
    detected: Detected, data_paths: Sequence[DataPath], linked_files: tuple[str, ...] | None
) -> list[str]:
    """Return a plan comment that explains what happens to undeclared files the program writes.

    `linked_files` is None if the program runs in its code directory. Otherwise, it lists the files
    that are linked into the data directory, where the program then runs.
    """
    if linked_files is not None:
        return [
            "# The service runs in its data directory, so files written to relative paths persist."
        ]
    if (
        not detected.source_suffixes
    ):  # Without source files, as in a static site, nothing writes files.
        return []
    # A path that is set through an environment variable isn't listed in the `data` entry.
    has_data_entry = any(not entry.variable for entry in data_paths)
    exception = ", except for the paths in data" if has_data_entry else ""
    comment = (
        "# The service runs in its code directory. Files written there are lost on "
        f"update{exception}."
    )
    return [comment]


def render_listen(settings: Iterable[Setting]) -> list[str]:
    """Return the `listen` entry for a socket that Stead opens on behalf of the service."""
    host = "{{cfg.host}}:" if any(setting.key == "host" for setting in settings) else ""
    return [
        f'listen = ["{host}{{{{cfg.port}}}}"]  # connections are queued while the service restarts'
    ]


def render_assets(detected: Detected) -> list[str]:
    """Return the [service.assets] table, which lists the static asset directories."""
    header = "[service.assets]  # old assets stay available for an hour after an update"
    return ["", header, *render_entries(detected.assets)] if detected.assets else []


def render_static(detected: Detected) -> list[str]:
    """Return the [service.static] table, which lists the directories that the proxy serves."""
    header = "[service.static]  # served by the reverse proxy, if the service has domains"
    return ["", header, *render_entries(detected.static)] if detected.static else []


def render_data(data_paths: Sequence[DataPath]) -> list[str]:
    """Return the `data` entry for the paths that the program writes in its code directory."""
    paths = [
        posixpath.normpath(f"app/{entry.path}") + ("/" if entry.is_directory else "")
        for entry in data_paths
        if not entry.variable
    ]
    if not paths:
        return []
    location = f"$pkg_svc_data_path/{get_data_name(paths[0])}"
    if len(paths) > 1:
        location += " and others"
    return [f"data = [{', '.join(map(quote_string, paths))}]  # kept across releases in {location}"]
