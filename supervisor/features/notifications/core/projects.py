"""Add the project, commit and deployer to the events of applications deployed with `stead up`."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from supervisor.features.notifications.core.events import Event
from supervisor.features.projects.checks import adapt_command
from supervisor.features.projects.services import list_possible_services
from supervisor.fleet.core.document import Document
from supervisor.fleet.core.owners import FLEET_FILE, name_application
from supervisor.fleet.core.project_record import Record


def add_project_details(
    event: Event, records: Mapping[str, Record], running_releases: Collection[str]
) -> Event:
    """Return the event with details about its project, and a command for the project's directory.

    `records` maps the service of each project to its record. `running_releases` contains the
    releases that the event's group runs on the affected hosts.
    """
    detail = dict(event.detail)
    service = find_project_service(detail.get("group", ""), records)
    if not service:
        return event
    record = records[service]
    detail["project"] = service
    if "next" in detail:
        detail["next"] = adapt_command(detail["next"], service, record)
    if "to" in detail:
        deployments = [item for item in record.deployments if item.release in detail["to"]]
    else:
        deployments = [item for item in record.deployments if item.release in running_releases]
    # The commit is omitted if it is ambiguous, or could be mistaken for the result of a rollback.
    if len(deployments) == 1 and "rollback" not in detail:
        (deployment,) = deployments
        detail["deployer"] = deployment.by
        detail["commit"] = deployment.commit
        detail["source"] = deployment.source
    return replace(event, detail=detail)


def add_owner_details(event: Event, document: Document, running_releases: Collection[str]) -> Event:
    """Return the event with its project, commit and deployer. `document` is its group's owner's."""
    service = event.detail.get("group", "").partition(".")[0]
    if document.owner == FLEET_FILE or service not in document.content.declaration.services:
        return event
    detail = {**event.detail, "project": name_application(document.owner)}
    releases = [detail["to"]] if "to" in detail else running_releases
    deployments = {
        release: revision
        for revision in reversed(document.history)  # The first one has deployed the release.
        if (release := revision.releases.get(detail["project"]))
        if any(release in text for text in releases)
    }
    # The commit is omitted if it is ambiguous, or could be mistaken for the result of a rollback.
    if len(deployments) == 1 and "rollback" not in detail:
        (revision,) = deployments.values()
        checkout = revision.checkout
        detail["deployer"] = revision.author
        detail["commit"] = checkout.commit if checkout else ""
        detail["source"] = f"commit {checkout}" if checkout else "a directory without a commit"
    return replace(event, detail=detail)


def find_project_service(group: str, services: Collection[str]) -> str:
    """Return the project to which a service group belongs, or ""."""
    name = group.removesuffix(".default")
    return next((service for service in services if name in list_possible_services(service)), "")
