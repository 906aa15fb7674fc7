"""A sample service whose configuration contains a secret."""

from __future__ import annotations

import json

from hart.root import Root
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, config_template

WEB = "t/web/1.0/20260101000000"
SCHEMA = {
    "properties": {"password": {"type": "string", "minLength": 4, "maxLength": 40}},
    "additionalProperties": True,
}
FILES = {
    "config/service.json": config_template(', "password": {{toJson cfg.password}}'),
    "config/public.json": '{"word": {{toJson cfg.word}}}',
    "default.toml": f'password = "none"\n{DEFAULT_TOML}',
    "config.schema.json": json.dumps(SCHEMA),
}


def read_rendered_password(root: Root) -> str:
    """Return the password in the service's rendered configuration."""
    value: str = json.loads((root.service("web") / "config/service.json").read_text())["password"]
    return value


def read_config_mode(root: Root, name: str) -> str:
    """Return the octal permissions of a rendered configuration file."""
    return oct((root.service("web") / "config" / name).stat().st_mode & 0o777)
