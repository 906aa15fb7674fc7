"""Refuse a value that the shell would alter in a hook of a plan.sh.

This check precedes every apply, because a value changes without a build. It sees the plan's
defaults, the file's settings and the secrets in STEAD_SECRET_NAME, but no secret that is stored.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

from builder.execution.faults import Fault
from builder.plan.folder import locate, read_folder
from builder.plan.shell_values import iter_altered_values
from hart.toml import loads
from stead.files.fleet_file import FleetFile, to_variable
from stead.hosts.plan_files import flatten
from steadlib.errors import BuildError


def find_altered_values(fleet: FleetFile, service: str, target: str) -> Iterator[BuildError]:
    place = locate(fleet.plans[service].directory, target)
    folder = read_folder(place.directory, schema_file="config.schema.json")
    group = fleet.services[service].spec.service_group
    defaults = loads(folder.default_toml or "", thing=str(place.directory / "default.toml"))
    secrets = {
        key.key: os.environ.get(to_variable(name), "").removesuffix("\n")
        for name, secret in fleet.secrets.items()
        for key in secret.keys
        if key.group == str(group)
    }
    settings = dict(flatten(defaults)) | dict(flatten(fleet.desired.config.get(group, {})))
    values = {key: value for key, value in settings.items() if isinstance(value, str)} | secrets
    for hook, data in folder.hooks.items():
        for line, key in iter_altered_values(data.decode("utf-8", "replace"), values, secrets):
            yield BuildError(
                f"{place.directory / 'hooks' / folder.hook_files[hook]}:{line}",
                f"the shell would alter the value of {key} for the service {service}",
                next=f"write {{{{sh cfg.{key}}}}} without quotes around it; "
                f"or to deploy it anyway, add --accept {Fault.PLAN_MISTAKES}",
                fault=str(Fault.PLAN_MISTAKES),
            )
