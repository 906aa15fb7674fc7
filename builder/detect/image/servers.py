"""Replace Compose's database and cache containers with managed servers of the same names.

A declared value is kept, except for a password. A sample only shows what its variable is for.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from builder.detect.application import Application
from builder.detect.configuration import backing_services
from builder.detect.configuration.backing_services import CLIENTS, ServiceRequirement
from builder.detect.configuration.postgresql_image import parse_variant
from builder.detect.docker_and_procfile.compose_file import Service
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
PASSWORD_PARAMETER: Final = re.compile(r"(?i)\b((?:password|pwd)=)[^;&,\s]*")


class Server:
    """A server's container. `login` may hold samples, but `settings` only declared values."""

    def __init__(self, kind: str, service: Service, *, keeps_login: bool) -> None:
        self.kind, self.service, self.client = kind, service, CLIENTS[kind]
        self.keeps_login = keeps_login  # An existing server may have another user and database.
        self.hosts = [service.name, *service.aliases]
        self.login: dict[str, str] = {}
        self.settings = {"account": ADMINISTRATORS[kind]} if self.client.is_sql else {}
        self.references: dict[str, str] = {}  # Maps `${VARIABLE}` to a placeholder.
        self.secrets: dict[str, str] = {}  # Maps the name of a Compose secret to a placeholder.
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
            self.references |= {match[1]: "{password}"} if "$" in match[1] else {}
        port = re.search(r"(?:--port|-p)[ =](\d+)", command)
        self.target = f"{kind}:{port[1]}" if port else kind

    def _read_login(self, field: str, name: str) -> None:
        value = self.service.environment[name]
        self.login[field] = self.service.samples.get(name) or value
        if name in self.service.unset:
            self.references.setdefault(value or f"${{{name}}}", f"{{{field}}}")
        elif name.endswith("_FILE"):
            self.secrets[self.service.secrets.get(value, value)] = f"{{{field}}}"
        if field != "password" and self.client.is_sql:
            self.settings[field] = value if re.fullmatch(r"\w[\w.-]*", value) else "app"

    def is_named_in(self, text: str) -> bool:
        hosts = "|".join(map(re.escape, self.hosts))
        return bool(re.search(rf"""(?m)(?:^|//|[@="'( :])(?:{hosts})(?:[:/;,"') }}]|$)""", text))

    def convert_text(self, text: str, *, is_declared: bool = True) -> str:
        """Insert placeholders into the URLs and connection strings that refer to this server."""

        def convert_url(url: re.Match[str]) -> str:
            scheme, path = url["scheme"], url["path"]
            has_scheme = re.fullmatch(self.client.schemes, scheme.rpartition(":")[2])
            if url["host"] not in self.hosts and (is_declared or not has_scheme):
                return url[0]
            is_kept = is_declared and not self.keeps_login
            address = url["host"] + (url["port"] or "") if is_kept else "{host}:{port}"
            login = ":{password}@" if self.kind == "redis" else ""
            if self.client.is_sql:
                if is_kept and path:
                    self.settings.setdefault("database", path)
                elif path is not None:
                    path = "{database}"
                login = "" if url["user"] is None else "{account}:{password}@"
            return f"{scheme}://{login}{address}{'' if path is None else f'/{path}'}"

        converted = URL.sub(convert_url, text)
        if converted == text and not self.is_named_in(text):
            return text
        converted = re.sub(r"^[^@]*(?=@tcp\()", "{account}:{password}", converted)
        if self.keeps_login or not is_declared:
            converted = re.sub(r"(?i)\b(user(?: ?id|name)?=)[^;&\s]*", r"\1{account}", converted)
            converted = re.sub(r"(?i)(database=|dbname=|\)/)[^;&?\s]*", r"\1{database}", converted)
        return PASSWORD_PARAMETER.sub(r"\1{password}", converted)

    def connect(self, client: Service) -> Iterator[tuple[str, str]]:
        """Yield a template for each variable and secret file that depends on this server."""
        values = {**client.environment, **client.samples}
        groups = [n[:-4] for n in values if n.endswith("_HOST") and values[n] in self.hosts]
        for name, value in values.items():
            is_declared = name not in client.unset
            template = self._find_template(name, groups)
            if backing_services.is_for_tests(name) or value in client.secrets:
                continue
            if (converted := self.convert_text(value, is_declared=is_declared)) != value:
                yield name, converted.replace("sslmode=require", "sslmode=disable")
            elif is_declared:
                if self._is_replaced(template.strip("{}"), value):
                    yield name, template
            elif backing_services.DRIVER_VARIABLE.search(name):
                if re.fullmatch(self.client.schemes, value.rpartition(".")[2]):
                    yield name, value
            elif reference := self.references.get(client.environment[name] or f"${{{name}}}"):
                yield name, reference
            elif template or (value in self.hosts and "HOST" in name):
                yield name, template or "{host}"
        for path, secret in client.secrets.items():
            if secret in self.secrets:
                yield path, self.secrets[secret]

    def _is_replaced(self, field: str, value: str) -> bool:
        """Return whether the managed server has another value than a declared part of the login."""
        if field != "password":
            return field in LOGIN_VARIABLES and (self.keeps_login or value == "root")
        if field not in self.login:
            return self.client.is_sql
        return value in (self.login[field], *self.service.environment.values())

    def _find_template(self, name: str, groups: Collection[str] = ()) -> str:
        generic = [backing_services.GENERIC_DATABASE_PREFIXES] if self.client.is_sql else []
        prefixes = "|".join([self.client.prefixes, *generic, *map(re.escape, groups)])
        return backing_services.build_value_template(name.upper(), "", self.kind, prefixes, ())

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
            is_named = is_named or any(map(self.is_named_in, sources))
            if is_literal and is_named and (password or not self.service.absent_files):
                self.settings["literal_password"] = password
            else:
                names = (name for name in read_names if name not in client.environment)
                templates = {
                    n: self._find_template(n) for n in names if not backing_services.is_for_tests(n)
                }
                parts = {name: text for name, text in templates.items() if text.startswith("{")}
                variables |= parts if has_password(parts) else templates
        return ServiceRequirement(
            service=BACKING_SERVICES[self.kind],
            location="",
            variables={name: text for name, text in variables.items() if text},
            variant=parse_variant(self.service.base_image) if self.kind == "postgresql" else None,
            settings=self.settings,
        )


def has_password(variables: Mapping[str, str]) -> bool:
    return any("{password}" in text for text in variables.values())


def is_program_file(path: str) -> bool:
    return not re.search(r"compose[^/]*$|(?:^|/)\.|\.md$|\.env", path)
