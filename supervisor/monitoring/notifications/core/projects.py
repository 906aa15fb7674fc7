"""Add the project, commit and deployer to the events of applications deployed with `stead up`.

This module performs no I/O.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Final

from supervisor.model.projects.record import Record
from supervisor.model.projects.services import list_possible_services
from supervisor.monitoring.notifications.core.events import Event

# The suggested fleet commands that also work in a project's directory, where they accept `--env`.
FORWARDED_COMMAND: Final = re.compile(
    r"stead (?P<arguments>(?:--on \S+ )?"
    r"(?:why|doctor|svc logs|ring members|rollout status|certificate list)(?: [\w.-]+)?)"
)


def add_project_details(
    event: Event, records: Mapping[str, Record], running_releases: Collection[str]
) -> Event:
    """Return the event with details about its project, and a command for the project's directory.

    `records` maps the service of each project to its record. `running_releases` contains the
    releases that the event's group runs.
    """
    detail = dict(event.detail)
    service = find_project_service(detail.get("group", ""), records)
    # A problem of a host can be investigated from any project on it.
    command_service = service or min(records, key=len, default="")
    if command_service and "next" in detail:
        detail["next"] = adapt_command(detail["next"], command_service, records[command_service])
    if service:
        detail["project"] = service
        deployments = records[service].deployments[::-1]
        targets = [item for item in deployments if item.release in detail.get("to", "")]
        running = [item for item in deployments if item.release in running_releases]
        if deployment := next(iter(targets or running), None):
            detail["deployer"] = deployment.by
            detail["commit"] = deployment.commit
    return replace(event, detail=detail)


def find_project_service(group: str, services: Collection[str]) -> str:
    """Return the project to which a service group belongs, or ""."""
    name = group.removesuffix(".default")
    return next((service for service in services if name in list_possible_services(service)), "")


def adapt_command(command: str, service: str, record: Record) -> str:
    if command == f"stead rollout rollback {service}.default":
        return record.format_command(service, "rollback")
    if match := FORWARDED_COMMAND.fullmatch(command):
        return record.format_command(service, match["arguments"])
    return command
