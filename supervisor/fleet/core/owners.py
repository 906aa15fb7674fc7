"""Name the owners that declare the services of one ring.

An *owner* is the fleet file, or one environment of a project. Each has its own declaration, with
its own revisions, changes and history, so an apply replaces and waits for only its owner's part.

    ""              the fleet file
    shop            the production environment of the project `shop`
    shop.staging    its environment `staging`
"""

from __future__ import annotations

import re
from typing import Final

from steadlib.errors import ConflictError, ErrorCode, FormatError

FLEET_FILE: Final = ""
PROJECT_OWNER: Final = re.compile(r"[a-z0-9][a-z0-9_-]{0,39}(\.[a-z0-9][a-z0-9_-]{0,39})?")
# Each project costs every host of the ring a document, and each of its own hosts three facts.
PROJECTS_MAX: Final = 64


def is_owner(text: str) -> bool:
    return text == FLEET_FILE or PROJECT_OWNER.fullmatch(text) is not None


def validate_owner(owner: str) -> str:
    if not is_owner(owner):
        raise FormatError(f"owner {owner[:90]!r}", "is not a project or one of its environments")
    return owner


def describe_owner(owner: str) -> str:
    """Return a phrase such as "the project shop (staging)"."""
    if owner == FLEET_FILE:
        return "the fleet file"
    project, _, environment = owner.partition(".")
    return f"the project {project} ({environment})" if environment else f"the project {project}"


def describe_subject(owner: str, ring: str) -> str:
    """Return what an owner's commands act on. A ring without a key has no name."""
    return f"the fleet {ring}".strip() if owner == FLEET_FILE else describe_owner(owner)


def describe_revision(owner: str, revision: int) -> str:
    return f"revision {revision} of {describe_subject(owner, ring='')}"


def build_taken_over_error(owner: str) -> ConflictError:
    return ConflictError(
        name_application(owner),
        "belongs to a fleet now, so only its fleet file can change it",
        next="edit fleet.toml, and run stead apply",
        error_code=ErrorCode.IN_FLEET,
        service=name_application(owner),
    )


def name_fact(fact: str, owner: str) -> str:
    """Return the name under which a host publishes a fact about one owner's declaration."""
    return fact if owner == FLEET_FILE else f"{fact}/{owner}"


def name_application(owner: str) -> str:
    """Return the service of a project's application, such as `shop-staging`."""
    return owner.replace(".", "-")


def format_command(owner: str, arguments: str) -> str:
    """Return a command line for the directory of a project."""
    environment = owner.partition(".")[2]
    return f"stead {arguments} --env {environment}" if environment else f"stead {arguments}"
