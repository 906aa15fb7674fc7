"""Decide which hosts need the reverse proxy and the tunnel. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Collection

from stead.bundle.parts import PROXY, TUNNEL
from stead.files.project_file import Project
from stead.hosts.preflight import Survey


def list_needed_programs(
    project: Project, surveys: Collection[Survey], *, uses_private_network: bool
) -> list[str]:
    names = [PROXY] if project.domains else []
    # A project that has shrunk to one host can still run the tunnel.
    runs_tunnel = any(TUNNEL in survey.running_programs for survey in surveys)
    if uses_private_network and (len(project.hosts) > 1 or runs_tunnel):
        names.append(TUNNEL)
    return names


def expects_private_network(project: Project, surveys: Collection[Survey]) -> bool:
    """Predict whether the project uses the private network, before its record has been read."""
    for setting in (project.private_network, project.isolate):
        if setting is not None:
            return setting
    # Without a setting, only a project that already runs on several hosts without it opts out.
    running = [survey for survey in surveys if project.service in survey.services]
    return len(running) < 2 or any(TUNNEL in survey.services for survey in running)
