"""Find the table of an environment, such as staging, in a project file or a fleet file.

The top level of a file is the environment `production`. Every other one has a table under
[environments], which overrides the top level.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from steadlib.errors import FormatError, NotFoundError

if TYPE_CHECKING:
    from steadlib.fields import Fields

PRODUCTION: Final = "production"
FLEET_FILE: Final = "fleet.toml"
ENVIRONMENT_VARIABLE: Final = "STEAD_ENV"
# On a host, this has the environment of the command that has logged in, for the advice it prints.
CALLER_VARIABLE: Final = "STEAD_CALLER_ENV"
# This has its application, if that command was run in a project's directory.
CALLER_PROJECT_VARIABLE: Final = "STEAD_CALLER_PROJECT"
# These choose a supervisor without any file, and take precedence unless an environment is named.
TARGET_VARIABLES: Final = ("STEAD_ROOT", "STEAD_SUP_TOKEN", "STEAD_SUP_URL")
DEPOT_VARIABLES: Final = ("STEAD_DEPOT_URL", "HAB_BLDR_URL")
DEFAULT_SUPERVISOR_DIR: Final = "/hab/sup"


def format_project_command(arguments: str, environment: str) -> str:
    """Format a `stead` command line that targets an environment of a project."""
    if environment == PRODUCTION:
        return f"stead {arguments}"
    return f"stead {arguments} --env {environment}"


def with_caller(command: list[str], environment: str, application: str = "") -> list[str]:
    """Return a command for a host, whose advice is to lead to the caller's environment."""
    settings = [f"{CALLER_PROJECT_VARIABLE}={application}"] if application else []
    if environment not in ("", PRODUCTION):
        settings.append(f"{CALLER_VARIABLE}={environment}")
    return ["env", *settings, *command] if settings else command


def find_overrides(top_level: Fields, environment: str, *, advice: str) -> Fields | None:
    """Return an environment's table, or None for production. `advice` says how to create one."""
    environments = top_level.subtable("environments")
    if PRODUCTION in environments:
        raise FormatError(
            top_level.subject,
            f"must not contain an [environments.{PRODUCTION}] table",
            next="move its keys to the top level of the file",
        )
    if environment == PRODUCTION:
        return None
    if environment not in environments:
        from steadlib.spelling import did_you_mean  # Every command imports this module.

        suggestion = did_you_mean(environment, [PRODUCTION, *environments.table])
        raise NotFoundError(
            top_level.subject, f"has no environment {environment}{suggestion}", next=advice
        )
    return environments.subtable(environment)
