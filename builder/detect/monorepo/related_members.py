"""Find the workspace members without which a member's plan would be incomplete."""

from __future__ import annotations

import shlex

from msgspec.structs import replace

from builder.detect import workspace
from builder.detect.application import Application, Detected, Finding
from builder.detect.docker_and_procfile import declared, hints
from builder.detect.docker_and_procfile.dockerfile import split_instructions
from builder.detect.languages import node
from steadlib.errors import PlanError


def list_servers(root: Application) -> list[str]:
    """Return the Node.js members with server code, even if they declare no start command."""
    files = {match.file for match in root.search_all(node.SERVER_CODE, *node.SUFFIXES)}
    members = workspace.list_members(root, "node")
    return [name for name in members if any(file.startswith(f"{name}/") for file in files)]


def list_joined(root: Application) -> list[str]:
    """Return the members that the Dockerfile's last stage combines into one program."""
    copies = ""
    for _, keyword, rest in split_instructions(root.text(hints.find_dockerfile(root))):
        if keyword == "FROM":
            copies = ""
        elif keyword == "COPY" and "--from" in rest:
            copies += f"{rest} ".replace(" ", "/")
    members = [name for name in workspace.list_members(root, "node") if f"/{name}/" in copies]
    return members if len(members) > 1 and declared.detect_language(root) else []


def reject_joined(root: Application, member: str, path_to_root: str = "") -> None:
    """Raise PlanError if a front end is only a part of the service that the Dockerfile builds."""
    if member in (members := list_joined(root)):
        file = hints.find_dockerfile(root)
        enter_root = f"cd {path_to_root} && " if path_to_root else ""
        raise PlanError(
            file,
            f"combines {' and '.join(members)} into one service, which a native plan cannot do",
            next=f"with Docker, Podman or Buildah installed, run: {enter_root}stead plan init "
            f"--image {shlex.quote(file)}; or, to package one member alone, run in its directory: "
            "stead plan init --kind node",
        )


def check_member(detected: Detected, *, is_chosen: bool) -> Detected:
    """Add a finding for the omitted members. Unless `is_chosen`, reject a mere front end."""
    parent = detected.workspace
    if parent is None or parent.kind != "node":
        return detected
    joined = list_joined(parent.root)
    related = joined if parent.member in joined else []
    if not detected.source_suffixes:  # A static bundle is healthy even without its server.
        if not is_chosen:
            reject_joined(parent.root, parent.member, parent.path_to_root)
        related += list_servers(parent.root)
    omitted = sorted(set(related) - {parent.member, *workspace.find_required_members(parent)})
    messages = (f"the member {name}, which this application may need" for name in omitted)
    findings = (Finding(what=message, skipped=True) for message in messages)
    return replace(detected, findings=(*detected.findings, *findings))
