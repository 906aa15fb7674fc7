"""Replace Compose's database and cache containers with managed servers of the same names.

A declared value is kept, except for a password. A sample only shows what its variable is for.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from builder.detect.application import Application
from builder.detect.compose_file import Service
from builder.detect.configuration import backing_services
from builder.detect.configuration.backing_services import CLIENTS, ServiceRequirement
from builder.detect.configuration.connection_strings import (
    ConnectionString,
    parse_connection_string,
)
from builder.detect.configuration.postgresql_image import parse_variant
from builder.detect.docker_and_procfile.interpolation import REFERENCE
from builder.plan.questions import Question
from hart.runtime.backing_services import BACKING_SERVICES

# The variables of the servers' images, in order of precedence.
LOGIN_VARIABLES: Final = {
    "account": (r"USER(?:NAME)?",),
    "database": (r"(?:DB|DATABASE)",),
    "password": (r"PASSWORD", r"ROOT_PASSWORD"),
}
ADMINISTRATORS: Final = {"postgresql": "postgres", "mariadb": "root"}
URL: Final = re.compile(
    r"(?P<scheme>[a-z][\w+:]*)://(?:(?P<user>[^:@/\s]*)(?::\S*)?@)?(?P<host>[^:/?\s'\"]+)"
    r"(?P<port>:[\w${}]+)?(?:/(?P<path>[^?\s'\"]*))?"
)
PASSWORD_PARAMETER: Final = re.compile(r"""(?i)\b((?:password|pwd)=)[^;&,\s"]*""")
LOOPBACK: Final = re.compile(r"localhost|127\.[\d.]+|0\.0\.0\.0")
NO_PASSWORD: Final = re.compile(r"POSTGRES_HOST_AUTH_METHOD=trust|\w*ALLOW_EMPTY\w+=(?!no|false).+")


class Server:
    """A server's container. `login` may hold samples, but `settings` only declared values."""

    def __init__(self, kind: str, service: Service, *, keeps_login: bool) -> None:
        self.kind, self.service, self.client = kind, service, CLIENTS[kind]
        self.keeps_login = keeps_login  # An existing server may have another user and database.
        self.hosts = [service.name, *service.aliases]
        self.database = ""  # The main database, as the application's connection strings name it.
        self.login: dict[str, str] = {}
        self.settings = {"account": ADMINISTRATORS[kind]} if self.client.is_sql else {}
        self.references: dict[str, str] = {}  # Maps `${VARIABLE}` to a placeholder.
        self.secrets: dict[str, str] = {}  # Maps the name of a Compose secret to a placeholder.
        self.questions: dict[str, Question] = {}  # By the variable that was not understood.
        prefix, names = f"(?:{self.client.prefixes})", service.environment
        for field, patterns in LOGIN_VARIABLES.items():
            matches = (
                n for p in patterns for n in names if re.fullmatch(f"{prefix}{p}(?:_FILE)?", n)
            )
            if name := next(matches, ""):
                self._read_login(field, name)
        command = " ".join(service.words)
        if match := re.search(r"""--requirepass[ =]["']?([^\s"']+)""", command):
            self.login["password"] = match[1]
            if variable := re.search(r"\$\W*(\w+)", match[1]):
                self.references[f"${{{variable[1]}}}"] = "{password}"
        port = re.search(r"(?:--port|-p)[ =](\d+)", command)
        self.target = f"{kind}:{port[1]}" if port else kind

    def _read_login(self, field: str, name: str) -> None:
        value = self.service.environment[name]
        self.login[field] = self.service.samples.get(name) or value
        if name in self.service.unset:
            self.references.setdefault(_get_expression(self.service, name), f"{{{field}}}")
        elif name.endswith("_FILE"):
            self.secrets[self.service.secrets.get(value, value)] = f"{{{field}}}"
        if field != "password" and self.client.is_sql:
            self.settings[field] = value if re.fullmatch(r"\w[\w.-]*", value) else "app"

    def is_named_in(self, text: str) -> bool:
        hosts = "|".join(map(re.escape, self.hosts))
        return bool(re.search(rf"""(?m)(?:^|//|[@="'( :])(?:{hosts})(?:[:/;,"') }}]|$)""", text))

    def convert_text(self, text: str) -> str:
        """Insert placeholders into the declared URLs and connection strings of this server."""

        def convert_url(url: re.Match[str]) -> str:
            if url["host"] not in self.hosts:
                return url[0]
            address, path = url["host"] + (url["port"] or ""), url["path"]
            if self.keeps_login or "$" in address:
                address = "{host}:{port}"
            login = ":{password}@" if self.kind == "redis" else ""
            if self.client.is_sql:
                if path and not self.keeps_login and "{" not in path:
                    self.settings.setdefault("database", path)
                elif path is not None:
                    path = "{database}"
                login = "" if url["user"] is None else "{account}:{password}@"
            return f"{url['scheme']}://{login}{address}{'' if path is None else f'/{path}'}"

        if not self.is_named_in(text):
            return text
        text = REFERENCE.sub(lambda match: self.references.get(match[0], match[0]), text)
        text = re.sub(r"^[^@]*(?=@tcp\()", "{account}:{password}", URL.sub(convert_url, text))
        if self.keeps_login:
            text = re.sub(r"(?i)\b(user(?: ?id|name)?=)[^;&\s]*", r"\1{account}", text)
            text = re.sub(r"(?i)(database=|dbname=|\)/)[^;&?\s]*", r"\1{database}", text)
        if password := re.escape(self.login.get("password", "")):
            text = re.sub(rf'(?i)(password"\s*:\s*"){password}"', r'\1{password}"', text)
        text = text.replace("sslmode=require", "sslmode=disable")
        return PASSWORD_PARAMETER.sub(r"\1{password}", text)

    def connect(self, client: Service) -> Iterator[tuple[str, str]]:
        """Yield a template for each variable and secret file that depends on this server."""
        yield from self._connect_variables(client)
        for path, secret in client.secrets.items():
            if secret in self.secrets:
                yield path, self.secrets[secret]

    def _connect_variables(self, client: Service) -> Iterator[tuple[str, str]]:
        values = {
            name: value
            for name, value in (client.environment | client.samples).items()
            if not backing_services.is_for_tests(name) and value not in client.secrets
        }
        groups = [n[:-4] for n in values if n.endswith("_HOST") and values[n] in self.hosts]
        strings = {name: parsed for name in values if (parsed := self._parse(name, values[name]))}
        foreign = self._ask_about_other_servers(client, values | client.overrides)
        self._ask_about_other_databases({n: strings[n] for n in strings if n not in foreign})
        for name, value in values.items():
            template = self.find_template(name, groups)
            text = _get_expression(client, name)
            if name in foreign or (name in self.questions and name in client.unset):
                continue
            if name in client.unset and name in strings and strings[name].is_complete:
                yield name, strings[name].template
            elif (converted := self.convert_text(text)) != text:
                yield name, converted
            elif name not in client.unset:
                if self._is_replaced(template.strip("{}"), value):
                    yield name, template
            elif backing_services.selects_driver(name, value, self.client):
                yield name, value
            elif text in self.references:
                yield name, self.references[text]
            elif name in strings or any(url["host"] in self.hosts for url in URL.finditer(value)):
                self._ask(name, "has private or example parts, which Stead does not copy")
            elif template or (value in self.hosts and "HOST" in name):
                yield name, template or "{host}"

    def _parse(self, name: str, value: str) -> ConnectionString | None:
        """Return the parts of a value if it is the connection string for such a server."""
        service, has_mode = BACKING_SERVICES[self.kind], "sslmode=" in value
        if parsed := parse_connection_string(value, service, disables_tls=has_mode):
            has_scheme = re.fullmatch(self.client.schemes, parsed.scheme)
            if has_scheme or parsed.host in self.hosts or self.find_template(name):
                return parsed
        return None

    def _ask_about_other_servers(self, client: Service, values: Mapping[str, str]) -> set[str]:
        """Return the variables that belong to a host other than this container."""
        foreign = set()
        for name, value in values.items():
            if parsed := self._parse(name, value):
                host, names = parsed.host, [name]
            elif self.find_template(name).startswith("{host}") and "$" not in value:
                host, prefix = value.partition(":")[0], name.rpartition("_")[0] or "PG"
                names = [
                    n for n in values if n.startswith(prefix) and not self._parse(n, values[n])
                ]
            else:
                continue
            if host and host not in self.hosts and not LOOPBACK.fullmatch(host):
                foreign.update(names)
                if name in client.unset or name in client.overrides:
                    need = name if name in client.unset else f"env.{name}"
                    self._ask(name, f"names another host than {self.service.name}", need)
        return foreign

    def _ask_about_other_databases(self, strings: Mapping[str, ConnectionString]) -> None:
        databases = {name: strings[name].database for name in strings if strings[name].database}
        if not databases or not self.client.is_sql:
            return
        if not self.database:
            choices = (
                self.login.get("database"),
                databases.get("DATABASE_URL"),
                *databases.values(),
            )
            self.database = next(name for name in choices if name and name in databases.values())
        for name, database in databases.items():
            if database != self.database:
                self._ask(name, "names a second database, which you must create yourself")

    def _ask(self, name: str, problem: str, need: str = "") -> None:
        value = backing_services.format_connection(
            self.kind, self.find_template(name) or self.client.url
        )
        advice = (
            f"for an external server, run: stead set {name}\nfor the managed one, adapt this under "
            f'[connections] in habitat/plan.toml, and accept:\n{name} = "{value}"'
        )
        needs = [need] if need else []
        self.questions[name] = Question(
            f"{name} {problem}", advice, needs, per_environment=bool(need)
        )

    def _is_replaced(self, field: str, value: str) -> bool:
        """Return whether the managed server has another value than a declared part of the login."""
        if field != "password":
            return field in LOGIN_VARIABLES and (self.keeps_login or value == "root")
        if field not in self.login:
            return self.client.is_sql
        return value in (self.login[field], *self.service.environment.values())

    def find_template(self, name: str, groups: Collection[str] = ()) -> str:
        generic = [backing_services.GENERIC_DATABASE_PREFIXES] if self.client.is_sql else []
        prefixes = "|".join([self.client.prefixes, *generic, *map(re.escape, groups)])
        name = name.upper().replace("POSTGRESDB", "POSTGRES").replace("_ROOT_", "_")
        return backing_services.get_template_for_variable(name, self.kind, prefixes)

    def describe(
        self, application: Application, client: Service, read_names: Collection[str]
    ) -> ServiceRequirement:
        """Choose how the password arrives. The application's files read `read_names`."""
        variables = dict(self.connect(client))
        password = self.login.get("password", "")
        is_literal = "{password}" not in (*self.references.values(), *self.secrets.values())
        plain = (value for name, value in client.environment.items() if name not in variables)
        sources = (text for path, text in application.texts.items() if is_program_file(path))
        is_named = any(map(self.is_named_in, (*plain, *client.words)))
        if self.kind == "redis" and is_literal and not password:
            is_named |= "{host}" in variables.values()
            is_named |= any(f"://{self.service.name}" in text for text in sources)
            if is_named or not has_password(variables):
                self.settings["literal_password"] = ""
        elif self.kind != "memcached" and not has_password(variables):
            names = (name for name in read_names if name not in client.environment)
            templates = {
                n: self.find_template(n) for n in names if not backing_services.is_for_tests(n)
            }
            parts = {name: text for name, text in templates.items() if text.startswith("{")}
            settings = map("=".join, self.service.environment.items())
            is_literal &= bool(password) or any(map(NO_PASSWORD.fullmatch, settings))
            is_named = is_named or any(map(self.is_named_in, sources))
            if is_literal and is_named and not has_password(templates):
                self.settings["literal_password"] = password
            else:
                variables |= parts if has_password(parts) else templates
        return ServiceRequirement(
            service=BACKING_SERVICES[self.kind],
            location="",
            variables={name: text for name, text in variables.items() if text},
            variant=parse_variant(self.service.base_image) if self.kind == "postgresql" else None,
            settings=self.settings,
        )


def _get_expression(service: Service, name: str) -> str:
    """Return a variable's text in Compose, with each unresolved reference as `${NAME}`."""
    if name not in service.unset:
        return service.environment[name]
    return REFERENCE.sub(r"${\g<bare>\g<name>}", service.environment[name] or f"${name}")


def has_password(variables: Mapping[str, str]) -> bool:
    return any("{password}" in text for text in variables.values())


def is_program_file(path: str) -> bool:
    return not re.search(r"compose[^/]*$|(?:^|/)\.|\.md$|\.env", path)
