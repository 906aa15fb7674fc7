"""Parse the services of a Compose file into their long form.

A key or a list entry that is invalid is skipped and reported, and the rest is still read. Paths are
relative to the application's directory.
"""

from __future__ import annotations

import dataclasses
import posixpath
import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, TypeVar

import yaml
from msgspec import Struct, field

from builder.detect.docker_and_procfile.dockerfile import parse_port
from builder.detect.docker_and_procfile.interpolation import interpolate
from builder.detect.docker_and_procfile.unread import Unread
from builder.detect.docker_and_procfile.yaml_text import load_documents
from builder.plan.private_names import is_example
from hart.config import dotenv

COMPOSE_FILES: Final = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
EXTENDS_MAX: Final = 10  # A longer chain of `extends` is assumed to be circular.
# The keys that only configure Docker itself, and have no counterpart in a plan.
IGNORED_KEYS: Final = frozenset({
    "container_name", "develop", "hostname", "init", "labels", "links", "logging", "networks",
    "platform", "pull_policy", "stdin_open", "tty",
})  # fmt: skip
T = TypeVar("T")


class Build(Struct, frozen=True):
    """How an image is built. `dockerfile` is relative to `context`."""

    context: str = "."
    dockerfile: str = "Dockerfile"
    target: str = ""
    args: Mapping[str, str] = field(default_factory=dict)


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
    it is disabled. `depends_on` maps services to conditions.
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
    cap_add: list[str] = dataclasses.field(default_factory=list)
    devices: list[str] = dataclasses.field(default_factory=list)
    network_mode: str = ""
    unread: list[Unread] = dataclasses.field(default_factory=list)

    @property
    def pulled_name(self) -> str:
        """The image's name without its registry and tag, or "" if the image is built."""
        return "" if self.build else self.image.partition("@")[0].rpartition("/")[2].split(":")[0]


class ComposeFile(Struct, frozen=True):
    """The services of a file. `unread` excludes the entries that each service has for itself."""

    services: Mapping[str, Service]
    unread: tuple[Unread, ...]


def parse_compose(path: str, texts: Mapping[str, str]) -> ComposeFile:
    """Parse `texts[path]`. `texts` also provides the files of `extends` and `env_file`.

    Variable references take their defaults. An example file in `env_file` provides only names.
    """
    parser = _Parser(texts)
    services = {name: Service(name=name) for name in parser.load(path)}
    for name, service in services.items():
        parser.apply_definition(service, path, name)
        from_files: dict[str, str] = {}
        for env_file in service.env_files:
            values = dotenv.read(texts.get(env_file, "")).values
            if is_example(posixpath.basename(env_file)):
                from_files = dict.fromkeys(values, "") | from_files
            else:
                from_files.update(values)
        service.environment = from_files | service.environment
        service.volumes = list({mount.target: mount for mount in service.volumes}.values())
    return ComposeFile(services, tuple(parser.unread))


def _expect(value: object, kind: type[T]) -> T:
    if not isinstance(value, kind):
        names: dict[type, str] = {str: "a single value", list: "a list", dict: "a mapping"}
        raise ValueError(f"is not {names[kind]}")
    return value


class _Parser:
    def __init__(self, texts: Mapping[str, str]) -> None:
        self.texts = texts
        self.unread: list[Unread] = []
        self.definitions: dict[str, dict[str, dict[str, Any]]] = {}

    def load(self, path: str) -> Mapping[str, dict[str, Any]]:
        """Return the unparsed service definitions of a file."""
        if path in self.definitions:
            return self.definitions[path]
        tables = self.definitions[path] = {}
        try:
            for document in filter(None, load_documents(self.texts.get(path, ""))):
                if "include" in _expect(document, dict):
                    self.unread.append(Unread("include", "is not supported"))
                for name, table in _expect(document.get("services"), dict).items():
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
            if value is None or key in IGNORED_KEYS or str(key).startswith("x-"):
                continue
            is_list = key in ("ports", "expose", "volumes", "env_file", "devices")
            for entry in value if is_list and isinstance(value, list) else [value]:
                try:
                    if key == "extends":
                        base = self.read_fields(entry, "service")
                        file = self.locate(path, base("file")) if base("file") else path
                        self.apply_definition(service, file, base("service"), depth + 1)
                    else:
                        self.apply_key(service, path, key, entry)
                except ValueError as error:
                    service.unread.append(Unread(f"services.{name}.{key}", str(error)))

    def apply_key(self, service: Service, path: str, key: str, value: Any) -> None:  # noqa: C901  one case per key
        match key:
            case "working_dir" if "$" in self.expand(value):
                raise ValueError("refers to a variable that has no default")
            case "image" | "user" | "working_dir" | "restart" | "network_mode":
                setattr(service, key, self.expand(value))
            case "profiles" | "cap_add":
                getattr(service, key).extend(map(self.expand, _expect(value, list)))
            case "command" | "entrypoint":
                setattr(service, key, self.read_words(value))
            case "ports" | "expose":
                getattr(service, key).append(self.read_port(value))
            case "volumes":
                service.volumes.append(self.read_mount(value))
            case "devices":
                service.devices.append(self.read_fields(value, "source")("source"))
            case "env_file":
                service.env_files.append(self.locate(path, self.read_fields(value, "path")("path")))
            case "environment":
                service.environment.update(self.read_variables(value, service.unset))
            case "build":
                unset: set[str] = set()
                service.build = self.read_build(value, path, service.build, unset)
                if unset:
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
            case "privileged":
                service.privileged = _is_true(self.expand(value))
            case "scale":
                service.replicas = _parse_count(self.expand(value))
            case "deploy":
                policy = self.read_fields(_expect(value, dict).get("restart_policy") or {})
                if policy("condition") == "none":
                    service.restart = "no"
                if replicas := self.read_fields(value)("replicas"):
                    service.replicas = _parse_count(replicas)
            case _:
                raise ValueError("is not supported")

    def expand(self, value: object) -> str:
        return interpolate(_expect(value, str), {})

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

    def read_variables(self, value: object, unset: set[str]) -> dict[str, str]:
        if isinstance(value, list):
            entries = (_expect(entry, str).partition("=") for entry in value)
            value = {name: text if has_value else None for name, has_value, text in entries}
        variables = {}
        for name, text in _expect(value, dict).items():
            missing = {name} if text is None else set()
            variables[str(name)] = (
                "" if text is None else interpolate(_expect(text, str), {}, missing)
            )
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
        args = self.read_variables((isinstance(value, dict) and value.get("args")) or {}, unset)
        return Build(
            self.locate(path, get("context")) if get("context") else base.context,
            posixpath.normpath(get("dockerfile") or base.dockerfile),
            get("target") or base.target,
            {**base.args, **{name: text for name, text in args.items() if name not in unset}},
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


def _is_true(text: str) -> bool:
    return text.lower() in ("true", "yes", "on", "y")


def _parse_count(text: str) -> int:
    if not text.isdecimal():
        raise ValueError(f"{text!r} is not a number of instances")
    return int(text)
