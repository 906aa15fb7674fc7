"""Detect an application's backing services, such as databases, and their connection variables.

A service is required if it appears in the Compose file or if the example .env file contains its
URL. Otherwise, the application must both depend on a client library and read a variable for the
service.

The generated plan gets a bind for each required service. A bind is a named dependency that provides
the service's address at run time.

A database isn't required if the application can use SQLite instead. A service whose address is
hard-coded can't be bound.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct

from builder.detect.application import Application, Finding
from builder.detect.configuration import postgresql_image
from builder.detect.configuration.connection_strings import parse_connection_string
from builder.detect.configuration.variables import OPTIONAL_PATTERNS, find_variables
from builder.detect.docker_and_procfile import hints
from hart.runtime.backing_services import BACKING_SERVICES, BackingService
from hart.runtime.postgresql_variant import POSTGRESQL, Variant


class Client(Struct, frozen=True, kw_only=True):
    """The patterns by which applications refer to a backing service.

    The regular expressions match image names, URL schemes, variable name prefixes and client
    libraries. `url` is the template for the connection URL, including any credentials.
    """

    images: str
    schemes: str
    prefixes: str
    libraries: str
    url: str
    is_sql: bool = False


CLIENTS: Final = {
    "postgresql": Client(
        images=postgresql_image.IMAGES,
        schemes=r"postgres(?:ql)?(?:\+\w+)?|pgsql",
        prefixes=r"PG|POSTGRES(?:QL)?_?",
        libraries=r"pg|pg-promise|postgres|psycopg[23]?(?:-binary)?|asyncpg|github\.com/(?:lib/pq|jackc/pgx/v\d)|tokio-postgres|postgresql",
        url="postgresql://{account}:{password}@{host}:{port}/{database}",
        is_sql=True,
    ),
    "mariadb": Client(
        images=r"mysql(?:-server)?|mariadb|percona(?:-server)?",
        schemes=r"(?:mysql2?|mariadb)(?:\+\w+)?",
        prefixes=r"MYSQL_?|MARIADB_?",
        libraries=r"mysql2?|mysqlclient|PyMySQL|pymysql|aiomysql|asyncmy|mysql-connector(?:-python|-java|-j)?|mariadb(?:-java-client)?"
        r"|github\.com/go-sql-driver/mysql|ext-(?:mysqli|pdo_mysql)",
        url="mysql://{account}:{password}@{host}:{port}/{database}",
        is_sql=True,
    ),
    "redis": Client(
        images=r"redis(?:-stack-server)?|valkey|keydb|dragonfly",
        schemes="rediss?|valkey",
        prefixes=r"REDIS_?|VALKEY_?",
        libraries=r"redis|ioredis|connect-redis|django-redis|github\.com/(?:redis|go-redis)/[\w/-]+|github\.com/gomodule/redigo|jedis|lettuce-core|predis/predis|valkey",
        url="redis://:{password}@{host}:{port}",
    ),
    "memcached": Client(
        images="memcached",
        schemes="memcached?",
        prefixes=r"MEMCACHED?_?",
        libraries=r"memcached|memjs|pymemcache|pylibmc|dalli|github\.com/bradfitz/gomemcache",
        url="{host}:{port}",
    ),
}
# Maps each display name to a pattern for image names and URL schemes.
UNPACKAGED_SERVICES: Final = {
    "Elasticsearch": r"elasticsearch|opensearch",
    "Kafka": r"kafka|cp-kafka|redpanda",
    "MinIO": r"minio",
    "MongoDB": r"mongo(?:db[\w-]*)?(?:\+srv)?",
    "NATS": r"nats",
    "RabbitMQ": r"rabbitmq|amqps?",
}
GENERIC_DATABASE_PREFIXES: Final = r"DB_?|DATABASE_?|SQL_?|SPRING_DATASOURCE_?"
TEMPLATES_BY_SUFFIX: Final = {  # Maps the suffix of a variable name to the template for its value.
    r"(?:URL|URI|DSN|CONNECTION(?:_STRING|_UR[IL])?)": "",  # The service's connection URL.
    r"(?:HOST|HOSTNAME|SERVER)": "{host}",
    r"(?:ADDR|ADDRESS|ENDPOINT|SERVERS)": "{host}:{port}",
    r"PORT": "{port}",
    r"(?:USER|USERNAME)": "{account}",
    r"(?:PASS|PASSWORD|PASSWD|PW)": "{password}",
    r"(?:NAME|DATABASE|DB|DBNAME)": "{database}",
}
DEPENDENCY_FILE: Final = re.compile(
    r"package\.json|[\w/.-]*requirements[\w/.-]*\.(?:txt|in)|pyproject\.toml|Pipfile|go\.mod|Cargo\.toml|Gemfile|composer\.json|pom\.xml"
    r"|build\.gradle(?:\.kts)?"
)
FALSE_VALUE: Final = re.compile(r"(?i)false|0|no|off|disabled")
# Matches a variable such as REDIS_ENABLED or USE_REDIS, and captures the feature's name.
FEATURE_FLAG: Final = re.compile(
    r"(?P<before>.+?)_(?:ENABLED?|ACTIVE)|(?:ENABLE|USE|WITH)_(?P<after>.+)"
)
# Matches a variable that selects the database engine, such as DB_CONNECTION.
DRIVER_VARIABLE: Final = re.compile(
    r"(?:DB|DATABASE|SQL)_(?:CONNECTION|DRIVER|TYPE|ENGINE|CLIENT|DIALECT|ADAPTER)"
)
SQLITE: Final = re.compile(r"(?i)sqlite")
SOURCE_SUFFIXES: Final = sorted(set().union(*OPTIONAL_PATTERNS) - {".tsx", ".ru"})
PLACEHOLDER: Final = re.compile(r"\{(host|port|account|database|password)\}")


class ServiceRequirement(Struct, frozen=True, kw_only=True):
    """A backing service that the application requires.

    `location` is the file or source line that shows the requirement. `variables` maps environment
    variables to value templates, in which {host}, {port}, {account}, {database} and {password}
    stand for the service's connection details. `settings` belong in its table in default.toml.
    """

    service: BackingService
    location: str
    variables: Mapping[str, str]
    variant: Variant | None = None  # This is set only for PostgreSQL.
    settings: Mapping[str, str] = {}


def detect_required_services(
    application: Application, suffixes: Sequence[str], unreachable_bind: str = ""
) -> tuple[ServiceRequirement, ...]:
    """Return the backing services that the application requires.

    `unreachable_bind` is the service that the application couldn't connect to during the trial run.
    """
    example_file, example = hints.read_env_example(application)
    compose_services = application.compose.services.values()
    # In a Compose file, the name of a container is also its hostname.
    services_by_host = {
        service.name: name
        for service in compose_services
        for name, client in CLIENTS.items()
        if re.fullmatch(client.images, service.pulled_name)
    }
    compose_values = {
        name: value
        for service in compose_services
        if service.name not in services_by_host
        for name, value in (service.environment | service.samples).items()
    }
    code_locations = {
        variable.name: variable.location for variable in find_variables(application, *suffixes)
    }
    values = {**dict.fromkeys(code_locations, ""), **example.values, **compose_values}
    variable_locations = {**code_locations, **dict.fromkeys(example.values, example_file)}

    # Maps each required service to the location that shows the requirement.
    required = dict.fromkeys(services_by_host.values(), application.compose.path)
    if unreachable_bind in CLIENTS:
        required[unreachable_bind] = ""
    for name, client in CLIENTS.items():
        # An application that supports several SQL databases needs only one of them.
        if name in required or (client.is_sql and any(CLIENTS[other].is_sql for other in required)):
            continue
        if location := find_service_reference(
            application, name, example.values, variable_locations
        ):
            required[name] = location

    databases = [name for name in required if CLIENTS[name].is_sql]
    variant = postgresql_image.parse_variant(postgresql_image.find_image(application))
    requirements = []
    for name, location in sorted(required.items()):
        variables = build_connection_variables(
            name,
            values,
            hosts=[host for host, service_name in services_by_host.items() if service_name == name],
            is_only_database=databases == [name],
            is_go=".go" in suffixes,
        )
        if variables:
            variables |= {  # Without a variable such as APP_DB_TYPE, SQLite may still be selected.
                variable: value
                for variable, value in values.items()
                if selects_driver(variable, value, CLIENTS[name])
            }
            first_variable = next(iter(variables))
            requirements.append(
                ServiceRequirement(
                    service=BACKING_SERVICES[name],
                    location=location or code_locations.get(first_variable, ""),
                    variables=variables,
                    variant=variant if name == POSTGRESQL else None,
                )
            )
    return tuple(requirements)


def build_connection_variables(
    service_name: str,
    values: Mapping[str, str],
    *,
    hosts: Sequence[str],
    is_only_database: bool,
    is_go: bool,
) -> dict[str, str]:
    """Return a value template for each variable that holds a service's connection details.

    `values` maps all of the application's variables to their example values. `hosts` contains the
    hostnames that these examples use for the service.
    """
    client = CLIENTS[service_name]
    prefixes = client.prefixes
    if is_only_database:
        # Generic names such as DB_HOST are unambiguous if there is only one database.
        prefixes = f"{prefixes}|{GENERIC_DATABASE_PREFIXES}"
    # The managed PostgreSQL has TLS off. Go's drivers require it by default, whereas some other
    # drivers reject the option `sslmode`.
    disables_tls = is_go and service_name == POSTGRESQL
    variables: dict[str, str] = {}
    for variable, value in values.items():
        template = get_template_for_variable(variable, service_name, prefixes)
        host, _, port = value.partition(":")
        sample = parse_connection_string(
            value, BACKING_SERVICES[service_name], disables_tls=disables_tls
        )
        if sample:
            is_related = has_scheme(value, client.schemes) if sample.scheme else template
            template = sample.template if is_related else ""
        elif host in hosts and (not port or port.isdecimal()):
            template = "{host}:{port}" if port else "{host}"
        elif template == client.url and "://" in value and not has_scheme(value, client.schemes):
            continue
        elif template == client.url and disables_tls:
            template += "?sslmode=disable"
        if template and not is_for_tests(variable):
            variables[variable] = template
    for name in list_other_databases({key: values[key] for key in variables}, service_name, hosts):
        del variables[name]
    if not variables or service_name != POSTGRESQL:
        return variables
    modes = [name for name in values if re.fullmatch(rf"(?:\w+_)?(?:{prefixes})SSL_?MODE", name)]
    if is_go and not modes and not any("sslmode" in text for text in variables.values()):
        modes = ["PGSSLMODE"]  # This is a last resort, because it also affects other servers.
    return variables | dict.fromkeys(modes, "disable")


def list_other_databases(values: Mapping[str, str], kind: str, hosts: Sequence[str]) -> list[str]:
    """Return the variables that name a second SQL database, which the user must set."""
    samples = {
        name: sample
        for name, value in values.items()
        if (sample := parse_connection_string(value, BACKING_SERVICES[kind])) and sample.database
    }
    if not samples or not CLIENTS[kind].is_sql:
        return []
    local_hosts = ("localhost", "127.0.0.1", *hosts)
    main = max(
        samples, key=lambda name: (name == "DATABASE_URL", samples[name].host in local_hosts)
    )
    return [name for name, sample in samples.items() if sample.database != samples[main].database]


def has_scheme(value: str, schemes: str) -> bool:
    return bool(re.match(rf"(?:jdbc:)?(?:{schemes})://", value))


def selects_driver(variable: str, value: str, client: Client) -> bool:
    """Return whether a setting is like DB_ENGINE=django.db.backends.postgresql."""
    driver = value.rpartition(".")[2]
    return bool(DRIVER_VARIABLE.search(variable) and re.fullmatch(client.schemes, driver))


def is_for_tests(variable: str) -> bool:
    """Return whether test suites or migration tools empty the database that a variable names."""
    return not {"TEST", "TESTING", "SHADOW"}.isdisjoint(variable.upper().split("_"))


def find_service_reference(
    application: Application, name: str, example: Mapping[str, str], locations: Mapping[str, str]
) -> str:
    """Return the location, outside the Compose file, that shows that a service is required.

    Return an empty string if there is none or if the application works without the service.
    `example` holds the values in the example .env file, and `locations` maps each variable to the
    location where it appears.
    """
    client = CLIENTS[name]
    for variable, value in example.items():
        if client.is_sql and selects_driver(variable, value, client):
            return locations[variable]
    if client.is_sql and can_use_sqlite(application, example):
        return ""
    if is_disabled_by_flag(client, example):
        return ""
    for variable, value in example.items():
        if has_scheme(value, client.schemes):
            return locations[variable]
    # A variable's name is weaker evidence, so it counts only together with a client library.
    prefixes = (
        f"{client.prefixes}|{GENERIC_DATABASE_PREFIXES}" if client.is_sql else client.prefixes
    )
    for variable, location in locations.items():
        if get_template_for_variable(variable, name, prefixes):
            return location if location and has_client_library(application, client) else ""
    return ""


def can_use_sqlite(application: Application, example: Mapping[str, str]) -> bool:
    return any(map(SQLITE.search, example.values())) or bool(
        application.search(SQLITE, *SOURCE_SUFFIXES)
    )


def is_disabled_by_flag(client: Client, example: Mapping[str, str]) -> bool:
    """Return whether the example .env file turns a service off, as in REDIS_ENABLED=false."""
    for variable, value in example.items():
        flag = FEATURE_FLAG.fullmatch(variable)
        if flag and FALSE_VALUE.fullmatch(value):
            feature = flag["before"] or flag["after"]
            if re.fullmatch(client.prefixes, f"{feature}_"):
                return True
    return False


def has_client_library(application: Application, client: Client) -> bool:
    manifests = (
        text for path, text in application.texts.items() if DEPENDENCY_FILE.fullmatch(path)
    )
    library = re.compile(rf"(?<![\w./@-])(?:{client.libraries})(?![\w/-])")
    return any(map(library.search, manifests))


def get_template_for_variable(variable: str, kind: str, prefixes: str) -> str:
    """Return the value template that a variable's name implies, or "" if it is unrelated."""
    url = CLIENTS[kind].url  # It has every placeholder that the service supports.
    for suffix, template in TEMPLATES_BY_SUFFIX.items():
        is_match = re.fullmatch(rf"(?:\w+_)?(?:{prefixes}){suffix}", variable.replace("__", "_"))
        if is_match and template in url and not DRIVER_VARIABLE.fullmatch(variable):
            return template or url
    return ""


def report_unpackaged_services(application: Application) -> Iterator[Finding]:
    """Report the example file's URLs of such services. Those in Compose become questions."""
    file, example = hints.read_env_example(application)
    for title, pattern in UNPACKAGED_SERVICES.items():
        if names := [name for name, value in example.values.items() if has_scheme(value, pattern)]:
            message = f"needs {title}, which Stead has no package for: install it separately"
            message += f", and set {', '.join(names)} to its address"
            yield Finding(what=message, file=file, key="default.toml: env")


def format_connection(bind: str, template: str) -> str:
    """Convert a template to a value of the plan's [connections] table."""
    if template == CLIENTS[bind].url:
        return f"{bind}.url"
    text = PLACEHOLDER.sub(rf"{{{bind}.\1}}", template).replace(".account}", ".user}")
    return text.strip("{}") if PLACEHOLDER.fullmatch(template) else text


def collect_connections(requirements: Iterable[ServiceRequirement]) -> dict[str, str]:
    return {
        name: format_connection(requirement.service.name, template)
        for requirement in requirements
        for name, template in requirement.variables.items()
    }


def render_backup_comment(requirements: Sequence[ServiceRequirement]) -> str:
    """Return a comment for the release hook that shows how to back up the database first.

    Return an empty string if no variable holds a URL that pg_dump understands.
    """
    url = re.compile(r"postgres[\w+]*://[^?]*(?:\?sslmode=disable)?")
    variables = (
        variable
        for requirement in requirements
        for variable, text in requirement.variables.items()
        if url.fullmatch(text)
    )
    if (variable := next(variables, None)) is None:
        return ""
    return (
        "# A rollback does not undo this step. To back up the database first, add "
        '"conda:postgresql/MAJOR_VERSION" to deps and run this before the last line:\n'
        "# pg_dump --format=custom --file={{sh pkg.svc_data_path}}/before-{{pkg.release}}.dump "
        f'"postgresql://${{{variable}#*://}}"\n'
    )
