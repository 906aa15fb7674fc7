"""Generate a service's default.toml and its configuration schema.

The configuration contains the listen address, an empty key for each variable in the example .env
file, and an [env] table for all other variables.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from builder.detect.application import Application, Port, StartCommand
from builder.detect.configuration.backing_services import ServiceRequirement
from builder.detect.configuration.toml_text import render_entries
from builder.detect.configuration.variables import Variable, find_variables
from builder.detect.docker_and_procfile import hints
from builder.detect.port import SHELL_PORT_VARIABLE
from hart.config.secret_names import is_internal_secret, is_secret

# Variables in the example .env file that don't become settings.
IGNORED_VARIABLE = re.compile(
    r"^(?:NODE_ENV|RAILS_ENV|RACK_ENV|FLASK_ENV|FLASK_DEBUG|DEBUG|HOST|HOSTNAME|PATH|HOME|USER)$"
)
ANY_ADDRESS = "0.0.0.0"  # noqa: S104  other hosts must reach the service by default


class Setting(Struct, frozen=True, kw_only=True):
    """A key in default.toml, passed to the program in the environment variable `variable`.

    `note` is the comment next to the key. Two fields apply only to the port: `value_template` is
    the template for the variable's value, and `fixed` is true if the port is hard-coded in the
    program.
    """

    key: str
    value: str | int
    note: str = ""
    variable: str = ""
    value_template: str = "{port}"
    secret: bool = False
    fixed: bool = False


HOST_SETTING = Setting(
    key="host", value=ANY_ADDRESS, note="use 127.0.0.1 to accept local connections only"
)


def build_settings(
    application: Application,
    start: StartCommand | None,
    port: Port | None,
    reserved_keys: Collection[str] = (),
) -> list[Setting]:
    """Return the settings for the listen address and the variables in the example .env file.

    `reserved_keys` contains the keys that are already in use.
    """
    if start is None:
        return []
    settings = []
    variable = port.variable if port else ""
    if port is not None:
        shell_variable = "PORT" if SHELL_PORT_VARIABLE.search(start.command) else ""
        settings.append(
            Setting(
                key="port",
                value=port.number,
                note=port.place,  # The source location of the port number.
                variable=variable or shell_variable,
                value_template=port.value,
                fixed=port.fixed,
            )
        )
    if "{host}" in start.command:
        settings.append(HOST_SETTING)
    if application.has("config/application.rb"):
        note = "required by Rails; generate with: openssl rand -hex 64"
        settings.append(
            Setting(
                key="secret_key_base",
                value="",
                note=note,
                variable="SECRET_KEY_BASE",
                secret=True,
            )
        )
    file, example = hints.read_env_example(application)
    for name, value in example.values.items():
        handled_variables = {"PORT", variable, *(setting.variable for setting in settings)}
        if not IGNORED_VARIABLE.match(name) and name not in handled_variables:
            # Two variable names may differ only in case.
            taken = {"env", *reserved_keys, *(setting.key for setting in settings)}
            key = next(key for key in (name.lower(), name, f"variable_{name}") if key not in taken)
            settings.append(
                Setting(
                    key=key,
                    value="",
                    note=file,
                    variable=name,
                    secret=is_secret(name, value),
                )
            )
    return settings


def find_other_variables(
    application: Application,
    suffixes: Sequence[str],
    provided: Collection[str],
    bound: Collection[str],
    missing_in_trial: Sequence[str],
) -> list[Variable]:
    """Return the variables that the code reads but that no setting or plan step provides.

    `bound` names the variables that hold the address or credentials of a backing service.
    `missing_in_trial` names those whose absence made the program exit during the trial run.
    """
    variables = [
        variable
        for variable in find_variables(application, *suffixes)
        if variable.name not in provided
    ]
    locations = {variable.name: variable.location for variable in variables}
    others = [
        replace(variable, is_required=variable.is_required and variable.name not in bound)
        for variable in variables
        if variable.name not in missing_in_trial
    ]
    return [
        *(Variable(name, locations.get(name, ""), failed_trial=True) for name in missing_in_trial),
        *others,
    ]


def render_default_toml(
    settings: Iterable[Setting],
    variables: Iterable[Variable],
    requirements: Iterable[ServiceRequirement],
) -> str:
    """Render default.toml.

    The file contains the default settings, the credentials for backing services, and an [env] table
    whose entries are commented out.
    """
    lines: list[str] = []
    for setting in dict.fromkeys(settings):
        (line,) = render_entries({setting.key: setting.value})
        lines.append(f"{line}  # {setting.note}" if setting.note else line)
    for requirement in requirements:
        if requirement.service.password_key:
            if lines:
                lines.append("")
            lines.append(
                f"[{requirement.service.name}]  # credentials for the {requirement.service.name} "
                "bind"
            )
            login = {"account": requirement.service.account} if requirement.service.account else {}
            lines += render_entries({**login, **requirement.settings, "password": ""})
        if (variant := requirement.variant) and variant.version:
            lines.append(f"server_version = {variant.version}  # for a new server")
        if variant and variant.extensions:
            lines.append(f"server_extensions = {json.dumps(sorted(variant.extensions))}")
    if lines:
        lines.append("")
    lines.append("[env]  # environment variables for the program; you can add others")
    lines += [render_variable(variable) for variable in variables]
    return "".join(f"{line}\n" for line in lines)


def render_variable(variable: Variable) -> str:
    """Return a commented-out entry with the source location that reads the variable.

    An entry with an empty value would set the variable, which differs from leaving it unset.
    """
    if variable.is_required:
        reason = f"required by {variable.location}"
    elif variable.failed_trial:
        reason = "Stead requires a value"
        if variable.location:
            reason += f": {variable.location}"
    else:
        reason = variable.location
    return f'# {variable.name} = ""  # {reason}'


def render_schema(
    settings: Iterable[Setting],
    variables: Sequence[Variable],
    requirements: Iterable[ServiceRequirement],
) -> str:
    """Render the JSON Schema for the service's configuration.

    A hard-coded port is declared as a constant. A variable is required if its absence made the
    program exit during the trial run.
    """
    properties: dict[str, Mapping[str, object]] = {}
    for setting in settings:
        if setting.key != "port":
            properties[setting.key] = build_string_schema(secret=setting.secret)
        elif setting.fixed:
            properties["port"] = {"const": setting.value}
        else:
            properties["port"] = {"type": "integer", "minimum": 1, "maximum": 65535}
    for requirement in requirements:
        if requirement.service.password_key:
            login = {"account": {"type": "string"}} if requirement.service.account else {}
            if login:
                login["database"] = {"type": "string"}
            login["literal_password"] = {"type": "string"}
            if requirement.variant:
                login["server_version"] = {"type": "integer"}
                login["server_extensions"] = {"type": "array"}
            properties[requirement.service.name] = {
                "type": "object",
                "properties": login | {"password": {"type": "string", "secret": True}},
            }
    properties["env"] = build_env_schema(variables)
    return json.dumps({"type": "object", "properties": properties}, indent=2) + "\n"


def build_env_schema(variables: Sequence[Variable]) -> dict[str, object]:
    """Return the schema of the [env] table, in which every unlisted variable is a secret."""
    env_properties = {
        variable.name: build_string_schema(secret=is_secret(variable.name))
        for variable in variables
        if variable.failed_trial
        or is_internal_secret(variable.name)
        or not is_secret(variable.name)
    }
    required = [variable.name for variable in variables if variable.failed_trial]
    env_schema: dict[str, object] = {
        "type": "object",
        "propertyNames": {"pattern": "^[A-Za-z_][A-Za-z0-9_]*$"},
    }
    if required:
        env_schema["required"] = required
    if env_properties:
        env_schema["properties"] = env_properties
    env_schema["additionalProperties"] = build_string_schema(secret=True)
    return env_schema


def build_string_schema(*, secret: bool) -> dict[str, object]:
    if secret:
        return {"type": "string", "secret": True}
    return {"type": "string"}
