"""Parse the services of a Compose file into their long form.

A key or a list entry that is invalid is skipped and reported, and the rest is still read. Paths are
relative to the application's directory.
"""

from __future__ import annotations

import dataclasses
import posixpath
import re
import shlex
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, TypeVar

import yaml
from msgspec import Struct, field

from builder.detect.docker_and_procfile.dockerfile import parse_dockerfile, parse_port
from builder.detect.docker_and_procfile.interpolation import REFERENCE, interpolate
from builder.detect.docker_and_procfile.unread import Unread
from builder.detect.docker_and_procfile.yaml_text import Override, load_documents
from builder.plan.private_names import EXAMPLE_WORD, is_example
from hart.config import dotenv

COMPOSE_FILES: Final = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
EXTENDS_MAX: Final = 10  # A longer chain of `extends` is assumed to be circular.
# The service keys of the Compose specification. "docker" keys only configure Docker itself, and
# "noted" ones only tune or restrict a container. An unknown key is reported too.
KEY_TABLE: Final = {
    "carried": """build command container_name cpus depends_on deploy entrypoint env_file
        environment expose extends healthcheck hostname image init labels links mem_limit networks
        pids_limit ports privileged profiles restart scale secrets stop_grace_period stop_signal
        tmpfs user volumes working_dir""",
    "docker": """annotations attach develop label_file logging platform pull_policy
        pull_refresh_after stdin_open tty""",
    "noted": """blkio_config cap_drop cgroup cgroup_parent cpu_count cpu_percent cpu_period
        cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpuset dns dns_opt dns_search domainname
        isolation mac_address mem_reservation mem_swappiness memswap_limit oom_kill_disable
        oom_score_adj read_only security_opt shm_size storage_opt ulimits userns_mode""",
    "reported": """cap_add configs credential_spec device_cgroup_rules devices external_links
        extra_hosts gpus group_add ipc models network_mode pid post_start pre_stop provider runtime
        sysctls use_api_socket uts volumes_from""",
}
KEYS: Final = {key: kind for kind, keys in KEY_TABLE.items() for key in keys.split()}
LIST_KEYS: Final = ("ports", "expose", "volumes", "env_file", "secrets", "tmpfs", "extra_hosts")
LIMIT_KEYS: Final = {"mem_limit": "memory", "cpus": "cpus", "pids_limit": "pids"}
# Matches the labels with which Traefik and Caddy restrict access.
ACCESS_LABEL: Final = re.compile(
    r"(?i)(?:basic|forward)_auth|middlewares(?:': ')?[^']*(?:auth|sso|allow|whitelist)"
)
T = TypeVar("T")


class Build(Struct, frozen=True):
    """How an image is built. `dockerfile` is relative to `context`."""

    context: str = "."
    dockerfile: str = "Dockerfile"
    target: str = ""
    args: Mapping[str, str] = field(default_factory=dict)
    unset_args: Mapping[str, str] = field(default_factory=dict)  # Maps arguments to variables.
    secrets: Mapping[str, str] = field(default_factory=dict)  # Maps IDs to variables or files.
    overrides: Mapping[str, str] = field(default_factory=dict)  # As in Service.


@dataclass(frozen=True, slots=True)
class PublishedPort:
    target: int
    published: str = ""
    protocol: str = "tcp"
    is_loopback: bool = dataclasses.field(default=False, compare=False)


class Mount(Struct, frozen=True):
    """An entry of `volumes`. `kind` is "volume", "bind" or "tmpfs". `source` is as written."""

    target: str
    source: str = ""
    kind: str = "volume"
    is_read_only: bool = False


@dataclass(slots=True, kw_only=True)
class Service:
    """A service, merged with the services that it extends.

    `environment` includes the variables of the readable `env_files`. `unset` names the variables
    in it that the user must supply: they are empty or contain an unresolved reference.
    `entrypoint`, `command` and `healthcheck` are None if the image's setting applies, and empty if
    it is disabled. `depends_on` maps services to conditions. `samples` holds example or private
    values of unset variables, and `absent_files` the names in each private or missing `env_file`.
    `overrides` holds the values that the private .env file puts in place of declared defaults.
    """

    name: str
    image: str = ""
    build: Build | None = None
    ports: list[PublishedPort] = dataclasses.field(default_factory=list)
    expose: list[PublishedPort] = dataclasses.field(default_factory=list)
    volumes: list[Mount] = dataclasses.field(default_factory=list)
    environment: dict[str, str] = dataclasses.field(default_factory=dict)
    unset: set[str] = dataclasses.field(default_factory=set)
    env_files: list[str] = dataclasses.field(default_factory=list)
    entrypoint: tuple[str, ...] | None = None
    command: tuple[str, ...] | None = None
    healthcheck: tuple[str, ...] | None = None
    health_options: dict[str, str] = dataclasses.field(default_factory=dict)  # Such as `interval`.
    user: str = ""
    working_dir: str = ""
    profiles: list[str] = dataclasses.field(default_factory=list)
    depends_on: dict[str, str] = dataclasses.field(default_factory=dict)
    restart: str = ""
    replicas: int = 1
    privileged: bool = False
    init: bool = False
    has_access_labels: bool = False
    stop_signal: str = ""
    stop_grace_period: str = ""
    base_image: str = ""  # The image, or the one that a single-stage Dockerfile extends.
    aliases: list[str] = dataclasses.field(default_factory=list)
    limits: dict[str, str] = dataclasses.field(default_factory=dict)
    secrets: dict[str, str] = dataclasses.field(default_factory=dict)  # Maps paths to names.
    samples: dict[str, str] = dataclasses.field(default_factory=dict)
    overrides: dict[str, str] = dataclasses.field(default_factory=dict)
    absent_files: dict[str, list[str]] = dataclasses.field(default_factory=dict)
    skipped_keys: list[str] = dataclasses.field(default_factory=list)
    unread: list[Unread] = dataclasses.field(default_factory=list)

    @property
    def pulled_name(self) -> str:
        return get_image_name(self.base_image)

    @property
    def words(self) -> tuple[str, ...]:
        return (*(self.entrypoint or ()), *(self.command or ()))


class ComposeFile(Struct, frozen=True):
    """The services of a file. `unread` excludes the entries that each service has for itself."""

    services: Mapping[str, Service]
    unread: tuple[Unread, ...]


def parse_compose(
    path: str, texts: Mapping[str, str], private: Mapping[str, str] | None = None
) -> ComposeFile:
    """Parse `texts[path]`. `texts` also provides the files that it refers to.

    Variables come from a .env file in `texts`, or take their defaults. Example files and `private`
    files provide only names and samples. An incomplete file overrides the default one beside it.
    """
    parser = _Parser(path, texts, private or {})
    paths = [path]
    if any(not {"image", "build", "extends"} & set(table) for table in parser.load(path).values()):
        bases = (parser.locate(path, name) for name in COMPOSE_FILES)
        paths[:0] = [base for base in bases if base in texts and base != path][:1]
    for file in paths:
        parser.load(file)
    services: dict[str, Service] = {}
    for file in dict.fromkeys([*parser.included, *paths]):
        for name in parser.load(file):
            parser.apply_definition(services.setdefault(name, Service(name=name)), file, name)
    for service in services.values():
        for mount in service.volumes:  # The application reads a mounted .env file itself.
            if mount.kind == "bind" and mount.target.endswith("/.env"):
                service.env_files.insert(0, parser.locate(path, mount.source))
        parser.read_env_files(service)
        service.aliases += [
            alias for name, _, alias in parser.links if alias and name == service.name
        ]
        mounts = {mount.target: mount for mount in service.volumes}
        service.volumes = [mounts[target] for target in mounts if not target.endswith("/.env")]
        service.base_image = service.image
        if build := service.build:
            text = texts.get(posixpath.normpath(f"{build.context}/{build.dockerfile}"), "")
            stages = parse_dockerfile(text, build.args).stages
            service.base_image = stages[0].image if len(stages) == 1 else ""
    return ComposeFile(services, tuple(parser.unread))


def _expect(value: object, kind: type[T]) -> T:
    if not isinstance(value, kind):
        names: dict[type, str] = {str: "a single value", list: "a list", dict: "a mapping"}
        raise ValueError(f"is not {names[kind]}")
    return value


class _Parser:
    def __init__(self, path: str, texts: Mapping[str, str], private: Mapping[str, str]) -> None:
        self.texts, self.private = texts, private
        self.variables = dotenv.read(texts.get(self.locate(path, ".env"), "")).values
        self.samples = self.read_samples(self.locate(path, ".env"))
        self.private_variables = dotenv.read(private.get(self.locate(path, ".env"), "")).values
        self.included: list[str] = []
        self.optional_files: set[str] = set()
        self.links: list[tuple[str, str, str]] = []
        self.secret_sources: dict[str, str] = {}
        self.unread: list[Unread] = []
        self.definitions: dict[str, dict[str, dict[str, Any]]] = {}

    def read_samples(self, path: str) -> Mapping[str, str]:
        """Return the values of a private .env file, or else those of its example."""
        examples = {
            re.sub(r"[._-]", "", EXAMPLE_WORD.sub("", name)): text
            for name, text in self.texts.items()
            if is_example(posixpath.basename(name))
        }
        names = (re.sub(r"[._-]", "", name) for name in (path, self.locate(path, ".env")))
        example = next(filter(None, map(examples.get, names)), "")
        return dotenv.read(self.private.get(path) or self.texts.get(path) or example).values

    def read_env_files(self, service: Service) -> None:
        for name in service.unset:
            with suppress(ValueError):
                text = service.environment[name] or f"${{{name}:-}}"
                service.samples[name] = re.sub(
                    r":?\?[^{}]*(?=\})", "", interpolate(text, self.samples)
                )
        for file in reversed(service.env_files):
            values = self.read_samples(file)
            new = {name: text for name, text in values.items() if name not in service.environment}
            if file not in self.texts or EXAMPLE_WORD.search(posixpath.basename(file)):
                if file in self.private or file not in self.optional_files:
                    service.absent_files[file] = [name for name in values if values[name]]
                service.samples |= new
                service.unset.update(new)
                new = dict.fromkeys(new, "")
            service.environment = new | service.environment

    def load(self, path: str) -> Mapping[str, dict[str, Any]]:
        """Return the unparsed service definitions of a file."""
        if path in self.definitions:
            return self.definitions[path]
        tables = self.definitions[path] = {}
        try:
            for document in filter(None, load_documents(self.texts.get(path, ""))):
                includes = _expect(_expect(document, dict).get("include") or [], list)
                for entry in includes:
                    file = self.locate(path, self.read_fields(entry, "path")("path"))
                    self.included.append(file)
                    if not self.load(file) and file not in self.texts:
                        self.unread.append(Unread("include", f"{file} is missing"))
                for name, entry in _expect(document.get("secrets") or {}, dict).items():
                    get = self.read_fields(entry or {})
                    file = get("file") and f"./{self.locate(path, get('file'))}"
                    self.secret_sources[name] = get("environment") or file
                services = document.get("services", {} if includes else None)
                for name, table in _expect(services, dict).items():
                    if isinstance(table, dict):
                        tables.setdefault(str(name), {}).update(table)
                    else:
                        self.unread.append(Unread(f"services.{name}", "is not a mapping"))
        except (yaml.YAMLError, RecursionError) as error:
            mark = getattr(error, "problem_mark", None)
            where = f" in line {mark.line + 1}" if mark else ""
            self.unread.append(Unread("all services", f"the YAML is invalid{where}"))
        except ValueError as error:
            self.unread.append(Unread("services", str(error)))
        return tables

    def apply_definition(self, service: Service, path: str, name: str, depth: int = 0) -> None:
        table = self.load(path).get(name)
        if table is None or depth > EXTENDS_MAX:
            raise ValueError(f"refers to {name} in {path}, which is missing or extends itself")
        for key in sorted(table, key=lambda key: key != "extends"):
            value = table[key]
            if isinstance(value, Override) and isinstance(getattr(service, key, None), list):
                getattr(service, key).clear()
            if value is None or KEYS.get(key) == "docker" or str(key).startswith("x-"):
                continue
            for entry in value if key in LIST_KEYS and isinstance(value, list) else [value]:
                try:
                    if key == "extends":
                        base = self.read_fields(entry, "service")
                        file = self.locate(path, base("file")) if base("file") else path
                        self.apply_definition(service, file, base("service"), depth + 1)
                    else:
                        self.apply_key(service, path, key, entry)
                        if key in ("command", "entrypoint") and self.is_overridden(str(entry)):
                            problem = "gets Compose's default for a variable, not the value in .env"
                            service.unread.append(Unread(f"services.{name}.{key}.default", problem))
                except ValueError as error:
                    service.unread.append(Unread(f"services.{name}.{key}", str(error)))

    def apply_key(self, service: Service, path: str, key: str, value: Any) -> None:  # noqa: C901  one case per key
        match key:
            case _ if KEYS.get(key) == "noted":
                service.skipped_keys.append(key)
            case "extra_hosts" if "host.docker.internal" in str(value):
                pass  # Every image knows this name.
            case "container_name" | "hostname":
                service.aliases.append(self.expand(value))
            case "networks":
                for network in filter(None, value.values() if isinstance(value, dict) else ()):
                    service.aliases += self.read_words(_expect(network, dict).get("aliases", []))
            case "labels":
                service.has_access_labels |= bool(ACCESS_LABEL.search(str(value)))
            case "links":
                self.links += [link.partition(":") for link in self.read_words(value)]
            case "mem_limit" | "cpus" | "pids_limit":
                service.limits[LIMIT_KEYS[key]] = self.expand(value)
            case "tmpfs":
                service.volumes.append(Mount(self.expand(value).partition(":")[0], kind="tmpfs"))
            case "working_dir" if "$" in self.expand(value):
                raise ValueError("refers to a variable that has no default")
            case "image" | "user" | "working_dir" | "restart" | "stop_signal" | "stop_grace_period":
                setattr(service, key, self.expand(value))
            case "profiles":
                service.profiles.extend(map(self.expand, _expect(value, list)))
            case "command" | "entrypoint":
                setattr(service, key, self.read_words(value))
            case "ports" | "expose":
                getattr(service, key).append(self.read_port(value))
            case "volumes":
                service.volumes.append(self.read_mount(value))
            case "secrets":
                get = self.read_fields(value, "source")
                target = posixpath.join("/run/secrets", get("target") or get("source"))
                service.secrets[target] = get("source")
            case "env_file":
                service.env_files.append(self.locate(path, self.read_fields(value, "path")("path")))
                if self.read_fields(value)("required") == "false":
                    self.optional_files.add(service.env_files[-1])
            case "environment":
                service.environment.update(
                    self.read_variables(value, service.unset, service.overrides)
                )
            case "build":
                unset: set[str] = set()
                service.build = self.read_build(value, path, service.build, unset)
                for name in ("ssh", "additional_contexts"):
                    if isinstance(value, dict) and name in value:
                        raise ValueError(f"{name} is not supported")
                if unset := unset.difference(service.build.unset_args):
                    raise ValueError(f"has no value for {', '.join(sorted(unset))}")
            case "healthcheck":
                service.healthcheck = self.read_healthcheck(value, service.healthcheck)
                for name in value.keys() - {"test"}:
                    service.health_options[name] = self.read_fields(value)(name)
            case "depends_on" if isinstance(value, dict):
                for name, entry in value.items():
                    service.depends_on[name] = self.read_fields(entry or {})("condition")
            case "depends_on":
                service.depends_on.update(dict.fromkeys(self.read_words(value), "service_started"))
            case "privileged" | "init":
                setattr(service, key, _is_true(self.expand(value)))
            case "scale":
                service.replicas = _parse_count(self.expand(value))
            case "deploy":
                policy = self.read_fields(_expect(value, dict).get("restart_policy") or {})
                limits = _expect(value.get("resources") or {}, dict).get("limits") or {}
                service.limits |= self.read_variables(limits, set(), {})
                if policy("condition") == "none":
                    service.restart = "no"
                if replicas := self.read_fields(value)("replicas"):
                    service.replicas = _parse_count(replicas)
            case _:
                raise ValueError("is not supported")

    def expand(self, value: object) -> str:
        return interpolate(_expect(value, str), self.variables)

    def is_overridden(self, text: str) -> bool:
        unset: set[str] = set()
        declared = interpolate(text, self.variables, unset)
        private = {
            name: value for name, value in self.private_variables.items() if name not in unset
        }
        return declared != interpolate(text, {**self.variables, **private})

    def locate(self, compose_path: str, path: str) -> str:
        return posixpath.normpath(posixpath.join(posixpath.dirname(compose_path), path))

    def read_fields(self, value: object, short_key: str = "") -> Callable[[str], str]:
        """Return a getter for the values of a mapping. A string is the value of `short_key`."""
        table = {short_key: value} if isinstance(value, str) else _expect(value, dict)
        return lambda key: self.expand(table.get(key) or "")

    def read_words(self, value: object) -> tuple[str, ...]:
        if isinstance(value, list):
            return tuple(map(self.expand, value))
        return tuple(shlex.split(self.expand(value).replace("\\\n", " ")))

    def read_variables(
        self, value: object, unset: set[str], overrides: dict[str, str]
    ) -> dict[str, str]:
        if isinstance(value, list):
            entries = (_expect(entry, str).partition("=") for entry in value)
            value = {name: text if has_value else None for name, has_value, text in entries}
        variables = {}
        for name, text in _expect(value, dict).items():
            missing: set[str] = set()
            template = f"${{{name}}}" if text is None else _expect(text, str)
            expanded = interpolate(template, self.variables, missing)
            if not expanded and "$" in template and self.samples.get(name):
                missing.add(name)
            actual = interpolate(template, {**self.variables, **self.private_variables})
            if not missing and actual != expanded:
                overrides[str(name)] = actual
            variables[str(name)] = "" if missing and text is None else expanded
            unset.discard(name)
            if missing:
                unset.add(str(name))
        return variables

    def read_build(self, value: Any, path: str, base: Build | None, unset: set[str]) -> Build:
        """Parse `build`. Fields and arguments without a value are omitted and added to `unset`."""
        get_field = self.read_fields(value, "context")

        def get(key: str) -> str:
            if "$" in (text := get_field(key)):
                unset.add(key)
                return ""
            return text

        if get_field("dockerfile_inline"):
            raise ValueError("dockerfile_inline is not supported")
        base = base or Build(self.locate(path, "."))
        overrides = dict(base.overrides)
        args = self.read_variables(
            (isinstance(value, dict) and value.get("args")) or {}, unset, overrides
        )
        entries = _expect((isinstance(value, dict) and value.get("secrets")) or [], list)
        secrets = dict(base.secrets)
        for secret in (self.read_fields(entry, "source") for entry in entries):
            name = secret("source")
            secrets[secret("target") or name] = self.secret_sources.get(name) or to_variable(name)
        return Build(
            self.locate(path, get("context")) if get("context") else base.context,
            posixpath.normpath(get("dockerfile") or base.dockerfile),
            get("target") or base.target,
            {**base.args, **{name: text for name, text in args.items() if name not in unset}},
            {
                **base.unset_args,
                **{name: _find_variable(args[name]) or name for name in args if name in unset},
            },
            secrets,
            overrides,
        )

    def read_port(self, value: object) -> PublishedPort:
        if isinstance(value, dict):
            target, published, protocol = map(
                self.read_fields(value), ("target", "published", "protocol")
            )
        else:
            addresses, _, protocol = self.expand(value).partition("/")
            *_, published, target = "", *addresses.split(":")
        is_loopback = self.read_fields(value, "host_ip")("host_ip").startswith(
            ("127.", "[::1]", "::1")
        )
        return PublishedPort(parse_port(target), published, protocol or "tcp", is_loopback)

    def read_mount(self, value: object) -> Mount:
        if isinstance(value, dict):
            get = self.read_fields(value)
            source, target, kind = get("source"), get("target"), get("type") or "volume"
            is_read_only = _is_true(get("read_only"))
        else:
            text = self.expand(value)
            source, separator, rest = text.rpartition(":/")
            target, _, options = (f"/{rest}" if separator else text).partition(":")
            kind = "bind" if source.startswith((".", "/", "~", "$")) else "volume"
            is_read_only = "ro" in options.split(",")
        if not target.startswith("/") or "$" in target:
            raise ValueError("has an entry without an absolute path in the container")
        return Mount(posixpath.normpath(target), source, kind, is_read_only)

    def read_healthcheck(self, value: Any, base: tuple[str, ...] | None) -> tuple[str, ...] | None:
        test = _expect(value, dict).get("test")
        if _is_true(self.read_fields(value)("disable")):
            return ()
        if not test:
            return base
        kind, *words = self.read_words(["CMD-SHELL", test] if isinstance(test, str) else test)
        return ("/bin/sh", "-c", " ".join(words)) if kind == "CMD-SHELL" else tuple(words)


def _find_variable(text: str) -> str:
    return (match["bare"] or match["name"]) if (match := REFERENCE.fullmatch(text)) else ""


def get_image_name(reference: str) -> str:
    """Return a reference without its registry, namespace, tag and digest."""
    return re.split("[:@]", reference.rpartition("/")[2])[0]


def to_variable(name: str) -> str:
    return re.sub(r"\W|^(?=\d)", "_", name, flags=re.ASCII).upper()


def _is_true(text: str) -> bool:
    return text.lower() in ("true", "yes", "on", "y")


def _parse_count(text: str) -> int:
    if not text.isdecimal():
        raise ValueError(f"{text!r} is not a number of instances")
    return int(text)
