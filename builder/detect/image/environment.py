"""Derive an image's variables and binds from Compose."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from builder.detect.application import Application
from builder.detect.compose_file import Service, to_variable
from builder.detect.configuration.backing_services import (
    CLIENTS,
    SOURCE_SUFFIXES,
    collect_connections,
    detect_required_services,
    format_connection,
)
from builder.detect.configuration.variables import Variable, find_variables
from builder.detect.docker_and_procfile import hints
from builder.detect.docker_and_procfile.interpolation import REFERENCE
from builder.detect.file_names import is_for_production
from builder.detect.image.composition import Composition
from builder.detect.image.servers import Server, is_program_file
from builder.detect.omissions import ask_about_service, list_development_switches
from builder.plan.connections import VARIABLE
from hart.config.secret_names import (
    DEVELOPMENT,
    THIRD_PARTY,
    URL_PASSWORD,
    is_credential,
    is_internal_secret,
)

EXTERNAL_ACCOUNT: Final = re.compile(
    r"(?i)mail|(?<!admin)_api_?key|oidc|ldap|db_|database|redis|postgres|sql"
)
# Stead sets these variables itself, or the application does not need them.
NEEDLESS: Final = re.compile(r"(?:COMPOSE|DOCKER)_\w+|(?:DJANGO_)?ALLOWED_HOSTS|PYTHON\w+|PORT")
# Matches a variable in a configuration file, such as those of Spring, Rails and Prisma.
CONFIGURED: Final = re.compile(r"""(?:\$\{|(?i:env)(?:\.fetch)?[(\[]["'])([A-Z][A-Z0-9_]+)""")
# Matches a read of the site's public address that falls back to localhost.
LOCAL_ADDRESS: Final = re.compile(
    r"""\b(SERVER_NAME|URL_HOST|(?:SITE|PUBLIC)_URL)\b[\s"',|?){]+f?["'](?:http://)?localhost"""
)
SIGNING_KEYS: Final = frozenset(
    {"SECRET_KEY", "DJANGO_SECRET_KEY", "JWT_SECRET_KEY", "SESSION_SECRET"}
)
FILE_DATABASE: Final = re.compile(r"(?i)sqlite|^file:|\.db$")
SPACED_HOST_LIST: Final = re.compile(r"""["'](\w*ALLOWED_HOSTS)["'].*\.split\((?:["'] ["'])?\)""")


def render_host_lists(application: Application) -> Iterator[str]:
    """Convert the commas that `stead up` writes, if Django's settings expect spaces."""
    for name in sorted({use.match[1] for use in application.search_all(SPACED_HOST_LIST, ".py")}):
        yield f'[ -z "${{{name}-}}" ] || {name}=$(echo "${name}" | tr , " ")'


class Environment:
    """An image's servers, its [connections], and the `values` and other `variables` of [env]."""

    def __init__(
        self,
        application: Application,
        composition: Composition,
        image_values: Mapping[str, str],
        *,
        is_update: bool,
    ) -> None:
        self.composition, main = composition, composition.main
        suffixes = [suffix for suffix in SOURCE_SUFFIXES if any(application.iter_sources(suffix))]
        read = find_variables(application, *suffixes)
        names = [variable.name for variable in read]
        for path in filter(is_program_file, application.texts):
            if path.endswith((".properties", ".yml", ".yaml", ".prisma")):
                names += CONFIGURED.findall(application.texts[path])
        self.servers = [
            Server(composition.roles[service.name], service, keeps_login=is_update)
            for service in composition.select(*CLIENTS)
        ]
        self.requirements = [
            replace(server.describe(application, main, names), location=composition.path)
            for server in self.servers
        ]
        if not composition.path:
            self.requirements = [
                requirement
                for requirement in detect_required_services(application, suffixes)
                if not any(
                    FILE_DATABASE.search(image_values.get(n, "")) for n in requirement.variables
                )
            ]
        self.connections = self.connect(main) | collect_connections(self.requirements)
        for service in composition.own:
            for path, name in service.secrets.items():
                value = self.connect(service).get(path, f"env.{to_variable(name)}")
                self.connections.setdefault(path, value)
        self.values = self.select_values(main)
        self.variables = list_variables(application, composition, read)
        # The code's default for a signing key is public. A new key would end existing sessions.
        for name in () if is_update else SIGNING_KEYS.intersection(self.variables):
            self.variables[name] = replace(self.variables[name], failed_trial=True)
        tables = (self.connections, *map(self.connect, composition.own))
        texts = (text for table in tables for text in table.values())
        for name in re.findall(r"(?:^| |\{)env\.(\w+)", " ".join(texts)):
            self.variables[name] = Variable(name, composition.path, True, is_internal_secret(name))
        for use in application.search_all(LOCAL_ADDRESS, *suffixes):
            if (name := use.match[1]) not in image_values:
                self.variables[name] = Variable(name, composition.path, is_required=True)
        # Without a dropped switch, the code may fail or fall back to its development mode.
        self.modes = [
            name
            for service in composition.own
            for name in list_development_switches(service)
            if name not in image_values or DEVELOPMENT.fullmatch(f"{name}={image_values[name]}")
        ]
        ports = (port.published for one in composition.file.services.values() for port in one.ports)
        self.port_variables = set(re.findall(r"\w+", " ".join(ports))).difference(names)
        for name in list(self.variables):
            if name in self.connections or name.startswith(("COMPOSE_", "DOCKER_")):
                del self.variables[name]

    def connect(self, service: Service) -> dict[str, str]:
        """Return the connections of a service, including texts that contain other variables."""
        connections = {
            name: text
            for name, text in service.environment.items()
            if name in service.unset
            and REFERENCE.sub("", text)
            and name not in text
            and not URL_PASSWORD.search(text)
            and not NEEDLESS.fullmatch(name)
        }
        for server in self.servers:
            for name, template in server.connect(service):
                connections[name] = format_connection(server.kind, template)
        return {
            name: REFERENCE.sub(r"{env.\g<bare>\g<name>}", text) if name in service.unset else text
            for name, text in connections.items()
            if VARIABLE.fullmatch(name) or name in service.secrets
        }

    def select_values(self, service: Service) -> dict[str, str]:
        """Return the declared values, without credentials, development modes and dead addresses."""
        omitted = {*service.unset, *self.connect(service)}
        for other in self.composition.select("other"):
            omitted.update(ask_about_service(other, service)[1].needs)
        files = [mount.target for mount in service.volumes if not is_for_production(mount.target)]
        return {
            name: value
            for name, value in service.environment.items()
            if name not in omitted
            and VARIABLE.fullmatch(name)
            and value not in files
            and not is_credential(name, value)
            and not DEVELOPMENT.fullmatch(f"{name}={value}")
        }

    def lacks(self, name: str) -> bool:
        """Return whether a variable stays unset, although it may matter in production."""
        if not VARIABLE.fullmatch(name):
            return False  # Nobody can set it, so it has a question of its own.
        main = self.composition.main
        sample = main.samples.get(name) or main.environment.get(name)
        is_generated = name in self.variables and self.variables[name].failed_trial
        if name in (*self.values, *self.connections, *self.port_variables) or NEEDLESS.fullmatch(
            name
        ):
            return False
        return not (is_generated and is_internal_secret(name)) and not DEVELOPMENT.fullmatch(
            f"{name}={sample}"
        )

    def list_overridden(self, service: Service) -> list[str]:
        """Return the settings that get Compose's default, although .env has another value."""
        return [
            name
            for name, value in service.overrides.items()
            if name in self.select_values(service)
            and not (NEEDLESS.fullmatch(name) or DEVELOPMENT.fullmatch(f"{name}={value}"))
            and not any(server.find_template(name) for server in self.servers)
        ]

    def list_needed(self) -> list[str]:
        """Return the variables that Compose passes, and that only the user can supply."""
        main = self.composition.main
        names = [
            name
            for name, variable in self.variables.items()
            if variable.is_required and variable.location == self.composition.path
        ]
        for service in self.composition.own:
            for name, value in service.environment.items():
                has_sample = (service.samples.get(name) or "$")[0] != "$"
                is_dropped = name not in service.unset and is_credential(name, value)
                is_own = service is not main and name in self.connect(service)
                if value and not is_own and (has_sample or is_dropped or name == "DATABASE_URL"):
                    names.append(name)
        return list(dict.fromkeys([*filter(self.lacks, names), *self.modes]))


def list_variables(
    application: Application, composition: Composition, read: Sequence[Variable]
) -> dict[str, Variable]:
    """Return the variables of [env]. The schema requires those that have `failed_trial`.

    A password in a public file is a placeholder. Merely omitting it might disable authentication.
    """
    main = composition.main
    variables = {
        variable.name: replace(
            variable,
            failed_trial=is_internal_secret(variable.name)
            and (variable.is_required or bool(main.absent_files)),
        )
        for variable in read
    }
    example_file, example = hints.read_env_example(application)
    declarations = {name: (example_file, value) for name, value in example.values.items()}
    if application.has("config/application.rb"):
        declarations["SECRET_KEY_BASE"] = ("config/application.rb", "")
    declarations |= {name: (composition.path, value) for name, value in main.environment.items()}
    for name, (file, value) in declarations.items():
        is_placeholder = file == composition.path and bool(value) and name not in main.unset
        is_placeholder |= name in main.unset and "PASS" in name.upper()
        if (sample := main.samples.get(name)) and sample != main.environment.get(name):
            is_placeholder = is_credential(name, sample)
        is_mandatory = name in main.unset and bool(re.search(r"\$\{\w+:?\?", value))
        is_required = is_mandatory or (
            is_credential(name, value)
            and (is_internal_secret(name) or is_placeholder)
            and not (THIRD_PARTY.search(name) or EXTERNAL_ACCOUNT.search(name))
        )
        variables[name] = Variable(name, file, is_required, failed_trial=is_required)
    return {name: variable for name, variable in variables.items() if VARIABLE.fullmatch(name)}
