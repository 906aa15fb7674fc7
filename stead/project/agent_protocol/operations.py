"""The request types for agent operations.

The handlers in `stead/project/agent/` implement and document the operations.

These fields have the same meaning in all requests:

- `service` is the name of the application's service, which identifies the project.
- `group` is a service group, such as `web.default`.
- `ident` is a package identifier, and `origin` is the namespace of a package.
- `home` is the user's build directory, and `source` is the directory of the source code.
- `url` and `token` give access to a depot.
- `by` names the user who makes the change.
- `readers` lists the hosts that may decrypt a secret.
- `place` is the location of the backups, and `snapshot` is the ID of a backup.
- `folder` is the path of a directory.

The field names and tags are part of the wire protocol, so some of them use older terms.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from stead.hosts.protocol import Operation

# --- Hosts and their supervisors


# --- Files


# --- Builds, packages and keys


# --- Projects


# A host adds this key to a record while a fleet file controls the application. It is never stored.
IN_FLEET_KEY = "in_fleet"


# --- Settings of service groups


class ReadConfig(Operation[dict[str, Any]], tag="applied"):
    group: str


class ForgetSecrets(Operation[None], tag="forget_secrets"):
    group: str
    names: Sequence[str]
    by: str


class ReplaceFiles(Operation[None], tag="replace_files"):
    group: str
    files: Mapping[str, str]
    by: str


# --- Probes


# --- Backups and restores


class DiscardStaged(Operation[None], tag="discard_snapshot"):
    service: str
