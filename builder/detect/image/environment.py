"""Derive an image's variables and binds from Compose."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from builder.detect.application import Application
from builder.detect.configuration.backing_services import (
    CLIENTS,
    SOURCE_SUFFIXES,
    ServiceRequirement,
    detect_required_services,
)
from builder.detect.configuration.variables import Variable, find_variables
from builder.detect.docker_and_procfile import hints
from builder.detect.docker_and_procfile.compose_file import COMPOSE_FILES, Service
from builder.detect.image.composition import Composition
from builder.plan.plan_toml import VARIABLE
from hart.config.secret_names import THIRD_PARTY, is_internal_secret

# Unlike `is_secret`, this does not match settings about secrets, such as TOKEN_LIFETIME.
CREDENTIAL: Final = re.compile(r"(?i).*(?:secret|pass(?:word|wd|phrase)?|pwd|token|_key|apikey)")
EXTERNAL_ACCOUNT: Final = re.compile(
    r"(?i)mail|(?<!admin)_api_?key|oidc|ldap|db_|database|redis|postgres|sql"
)
URL_PASSWORD: Final = re.compile(r"://[^/@:]*:[^/@]+@")
NO_CREDENTIAL: Final = re.compile(r"(?i)true|false|yes|no|on|off|null|[01]|/.*")
DEVELOPMENT: Final = re.compile(r"(?i)\w*DEBUG=(?:1|true|on|yes)|\w*ENV\w*=(?:dev\w*|local)")
FILE_DATABASE: Final = re.compile(r"(?i)sqlite|^file:|\.db$")
# Matches the fields of a connection string such as `Host=db;Username=app`.
CONNECTION_FIELDS: Final = {
    "host|server": "{host}",
    "port": "{port}",
    "user(?: ?id|name)?|uid|database|dbname": "{account}",
    "password|pwd": "{password}",
}
SPACED_HOST_LIST: Final = re.compile(r"""["'](\w*ALLOWED_HOSTS)["'].*\.split\((?:["'] ["'])?\)""")


def render_host_lists(application: Application) -> Iterator[str]:
    """Convert the commas that `stead up` writes, if Django's settings expect spaces."""
    for name in sorted({use.match[1] for use in application.search_all(SPACED_HOST_LIST, ".py")}):
        yield f'[ -z "${{{name}-}}" ] || {name}=$(echo "${name}" | tr , " ")'


def narrow_application(application: Application, composition: Composition) -> Application:
    """Return the application with a Compose file that has only the services in use."""
    if not composition.path:
        return application
    main = composition.main
    samples = hints.sample_environment(application, main)
    values = {name: value.replace("$", "") for name, value in samples.items()}
    services: dict[str, object] = {
        entry.name: {"image": entry.image} for entry in composition.foreign
    }
    services[main.name] = {"build": ".", "environment": values}
    return replace(
        application,
        files=(COMPOSE_FILES[0], *application.files),
        texts={**application.texts, COMPOSE_FILES[0]: json.dumps({"services": services})},
    )


def find_requirements(
    application: Application, composition: Composition, image_values: Mapping[str, str]
) -> Iterator[ServiceRequirement]:
    """Yield the backing services. `image_values` holds the Dockerfile's variables."""
    values = {**image_values, **hints.sample_environment(application, composition.main)}
    narrowed = narrow_application(application, composition)
    for requirement in detect_required_services(narrowed, _list_suffixes(application)):
        images = CLIENTS[requirement.service.name].images
        servers = [
            service for service in composition.foreign if re.fullmatch(images, service.pulled_name)
        ]
        if servers:
            matched = _match_server(
                values, servers[0], has_account=bool(requirement.service.account)
            )
            variables = {**requirement.variables, **dict(matched)}
            valid = {name: text for name, text in variables.items() if VARIABLE.fullmatch(name)}
            yield replace(requirement, location=composition.path, variables=valid)
            continue
        settings = [values.get(name, "") for name in requirement.variables]
        if any(map(FILE_DATABASE.search, settings)):
            continue
        if not composition.path or any("://" in value for value in settings):
            yield replace(requirement, location=composition.path or requirement.location)


def _list_suffixes(application: Application) -> list[str]:
    return [suffix for suffix in SOURCE_SUFFIXES if any(application.iter_sources(suffix))]


def _match_server(
    values: Mapping[str, str], server: Service, *, has_account: bool
) -> Iterator[tuple[str, str]]:
    """Yield templates for connection strings, and for the variables beside the server's name."""
    host = re.escape(server.name)
    for name, value in values.items():
        if re.search(rf"(?i)\b(?:host|server)={host}(?:;|$)", value):
            text = value if "port=" in value.lower() else f"{value.rstrip(';')};port="
            for keys, template in CONNECTION_FIELDS.items():
                text = re.sub(rf"(?i)\b({keys})=[^;]*", rf"\1={template}", text)
            yield name, text
        elif match := re.fullmatch(rf".*@tcp\({host}(?::\d+)?\)/[^?]*(.*)", value):
            yield name, "{account}:{password}@tcp({host}:{port})/{account}" + match[1]
        elif value == server.name and re.search(
            r"(?i)type|driver|engine|client|dialect|connection$", name
        ):
            yield name, value  # A server is often named after its kind, as in DB_TYPE=postgres.
        elif value.partition(":")[0] == server.name and name.upper().endswith("HOST"):
            yield from _match_group(values, name, has_account=has_account)


def _match_group(
    values: Mapping[str, str], host_variable: str, *, has_account: bool
) -> Iterator[tuple[str, str]]:
    prefix = host_variable[: -len("HOST")]
    if not prefix:
        return
    if ":" not in values[host_variable]:  # The server may not get its usual port.
        yield prefix + ("PORT" if host_variable.endswith("HOST") else "port"), "{port}"
    for name in values:
        field = name.removeprefix(prefix).lower() if name.startswith(prefix) else ""
        if has_account and field in ("user", "username", "name", "database", "db"):
            yield name, "{account}"
        elif has_account and field in ("pass", "passwd", "password"):
            yield name, "{password}"


def select_values(service: Service) -> dict[str, str]:
    """Return a service's variables, without placeholders, credentials and development modes."""
    return {
        name: value
        for name, value in service.environment.items()
        if value
        and name not in service.unset
        and VARIABLE.fullmatch(name)
        and not is_credential(name, value)
        and not DEVELOPMENT.fullmatch(f"{name}={value}")
    }


def is_credential(name: str, value: str) -> bool:
    is_named = is_internal_secret(name) or CREDENTIAL.fullmatch(name) or URL_PASSWORD.search(value)
    return bool(is_named) and not NO_CREDENTIAL.fullmatch(value)


def list_variables(
    application: Application, composition: Composition, requirements: Sequence[ServiceRequirement]
) -> list[Variable]:
    """Return the variables of [env]. The schema requires those that have `failed_trial`.

    A password in a public file is a placeholder. Merely omitting it might disable authentication.
    """
    main = composition.main
    variables = {
        variable.name: replace(
            variable, failed_trial=variable.is_required and is_internal_secret(variable.name)
        )
        for variable in find_variables(application, *_list_suffixes(application))
    }
    example_file, example = hints.read_env_example(application)
    declarations = {name: (example_file, value) for name, value in example.values.items()}
    if application.has("config/application.rb"):
        declarations["SECRET_KEY_BASE"] = ("config/application.rb", "")
    declarations |= {name: (composition.path, value) for name, value in main.environment.items()}
    samples = hints.sample_environment(application, main)
    for name, (file, value) in declarations.items():
        is_placeholder = file == composition.path and bool(value) and name not in main.unset
        is_placeholder |= name in main.unset and "PASS" in name.upper()
        if (sample := samples.get(name)) and sample != main.environment.get(name):
            is_placeholder = is_credential(name, sample)
        is_mandatory = name in main.unset and bool(re.search(r"\$\{\w+:?\?", value))
        is_required = is_mandatory or (
            is_credential(name, value)
            and (is_internal_secret(name) or is_placeholder)
            and not (THIRD_PARTY.search(name) or EXTERNAL_ACCOUNT.search(name))
        )
        variables[name] = Variable(name, file, is_required, failed_trial=is_required)
    bound = {name for requirement in requirements for name in requirement.variables}
    return [
        variable
        for name, variable in variables.items()
        if name not in bound and VARIABLE.fullmatch(name)
    ]
