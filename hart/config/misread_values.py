"""Refuse a configuration whose values would not reach the service as they are meant.

- A default that names `/hab/svc/PACKAGE` points to the directory of another service, or to none, if
  the service has another name or root. Stead does not adapt it, because data may already be there.
- A list in `[env]` would become several shell words, of which a variable gets only the first.

Only changes are checked, so a service that already has such a value can still restart.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from functools import reduce
from operator import getitem
from pathlib import Path
from typing import Any, Final

from hart.config.layers import PACKAGE_LAYER, key_path
from hart.metafiles import Metadata
from hart.toml import loads
from steadlib.errors import ConfigError

# The parts of a plan that turn the table `env` into environment variables.
EXPORTS_ENV: Final = re.compile(
    r"(?m)^\s*\[(?:connections|image)[].]|export \{\{sh @key\}\}=\{\{sh this\}\}"
)


def refuse_misread_values(
    metadata: Metadata,
    config: Mapping[str, Any],
    sources: Mapping[str, str],
    *,
    group: str,
    service_dir: Path,
) -> None:
    """Raise a ConfigError that names all such values. `layered` returns `config` and `sources`."""
    findings = [
        *_find_fixed_paths(metadata.ident.name, config, sources, service_dir),
        *_find_lists_in_env(metadata, config),
    ]
    if findings:
        causes, remedies = zip(*findings, strict=True)
        raise ConfigError(
            f"configuration of {group}",
            "; ".join(causes),
            next=f"in the configuration of {group}, {'; '.join(remedies)}",
        )


def _find_fixed_paths(
    package_name: str, config: Mapping[str, Any], sources: Mapping[str, str], service_dir: Path
) -> Iterator[tuple[str, str]]:
    fixed_dir = f"/hab/svc/{package_name}"
    if service_dir == Path(fixed_dir):
        return
    pattern = re.compile(rf"(?<![\w./]){re.escape(fixed_dir)}(?![\w.-])")
    for key, layer in sources.items():
        if layer != PACKAGE_LAYER:
            continue
        text = json.dumps(reduce(getitem, key_path(key), config), default=str)
        if pattern.search(text):
            yield (
                f"the default of {key} names {fixed_dir}, but the service is in {service_dir}",
                f"set {key} to a value with that directory, or to its default if that is intended",
            )


def _find_lists_in_env(metadata: Metadata, config: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    variables = config.get("env")
    if not isinstance(variables, Mapping) or not _exports_env(metadata):
        return
    for name, value in variables.items():
        if isinstance(value, list) and len(value) > 1:
            yield (
                f"env.{name} is a list, but an environment variable holds one string",
                f'write env.{name} in the form that the program expects, such as "a,b"',
            )


def _exports_env(metadata: Metadata) -> bool:
    has_connections = "connections" in loads(metadata.service or "", thing="service.toml")
    return has_connections or EXPORTS_ENV.search(metadata.manifest) is not None
