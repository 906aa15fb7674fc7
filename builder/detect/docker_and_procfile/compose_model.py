"""Convert the model from `docker compose config` into services.

Compose has validated and merged the files, but has left the references to variables, and with them
some short forms. A key or a list entry that Stead cannot use is reported, and the rest is read.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from builder.detect.compose_file import (
    Build,
    ComposeFile,
    Mount,
    PublishedPort,
    Service,
    to_variable,
)
from builder.detect.compose_selection import Selection
from builder.detect.docker_and_procfile.compose_env_file import iter_templates
from builder.detect.docker_and_procfile.compose_outline import Source, locate, restore_order
from builder.detect.docker_and_procfile.compose_variables import EnvFiles, Value, Variables
from builder.detect.docker_and_procfile.dockerfile import parse_dockerfile, parse_port
from builder.detect.docker_and_procfile.interpolation import REFERENCE, interpolate
from builder.detect.unread import Unread

# The service keys of the Compose specification. "docker" keys only configure Docker itself, and
# "noted" ones only tune or restrict a container. A newer key is reported too.
KEY_TABLE: Final = {
    "carried": """build command container_name cpus depends_on deploy entrypoint env_file
        environment expose healthcheck hostname image init labels links mem_limit networks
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


def convert_model(
    model: Mapping[str, Any], selection: Selection, sources: Sequence[Source], files: EnvFiles
) -> ComposeFile:
    """Return the services of the model, which Compose has made from `sources`."""
    model = _normalize(model)
    declaring = [source for source in sources if not source.is_extended]
    declarations = [table for source in declaring for table in source.services]
    tables = restore_order(model.get("services") or {}, declarations)
    services, links = {}, []
    for name, table in tables.items():
        variable_files = next(
            (one.variable_files for one in declaring if any(name in t for t in one.services)), ()
        )
        converter = _Converter(name, model, selection, files, variable_files)
        services[name] = converter.convert(table)
        links += converter.links
    for name, _, alias in links:
        if alias and name in services:
            services[name].aliases.append(alias)
    paths = tuple(source.path for source in sources)
    return ComposeFile(services, (), selection, paths)


def _normalize(value: Any, key: str = "") -> Any:
    """Turn numbers and booleans into strings, and lists of variables into mappings."""
    if isinstance(value, list) and key in ("environment", "args"):
        entries = (str(entry).partition("=") for entry in value)
        return {name: text if has_value else None for name, has_value, text in entries}
    if isinstance(value, list):
        return [_normalize(entry) for entry in value]
    if isinstance(value, dict):
        return {name: _normalize(entry, name) for name, entry in value.items()}
    if isinstance(value, bool):
        return str(value).lower()
    return value if value is None else str(value)


class _Converter:
    """The conversion of one service. `variable_files` belong to the project that declares it."""

    def __init__(
        self,
        name: str,
        model: Mapping[str, Any],
        selection: Selection,
        files: EnvFiles,
        variable_files: Sequence[str],
    ) -> None:
        self.service, self.model = Service(name=name), model
        self.selection, self.files = selection, files
        self.directory = posixpath.dirname(selection.paths[0])
        self.variables = Variables(files, [self.locate(".env"), *variable_files])
        self.expand = self.variables.expand
        self.optional_files: set[str] = set()
        self.raw_files: set[str] = set()
        self.links: list[tuple[str, str, str]] = []

    def convert(self, table: Mapping[str, Any]) -> Service:
        service = self.service
        for key, value in table.items():
            if value is None or KEYS.get(key) == "docker" or key.startswith("x-"):
                continue
            for entry in value if key in LIST_KEYS and isinstance(value, list) else [value]:
                try:
                    self.apply_key(key, entry)
                except ValueError as error:
                    self.report(key, str(error))
        self.add_env_files()
        mounts = {mount.target: mount for mount in service.volumes}
        service.volumes = [mounts[target] for target in mounts if not target.endswith("/.env")]
        if {"*", *service.profiles}.intersection(self.selection.profiles):
            service.profiles.clear()
        service.base_image = service.image
        if build := service.build:
            text = self.files.public.get(locate(build.context, build.dockerfile), "")
            stages = parse_dockerfile(text, build.args).stages
            service.base_image = stages[0].image if len(stages) == 1 else ""
        return service

    def report(self, key: str, reason: str) -> None:
        self.service.unread.append(Unread(f"services.{self.service.name}.{key}", reason))

    def apply_key(self, key: str, value: Any) -> None:  # noqa: C901  one case per key
        service = self.service
        match key:
            case _ if KEYS.get(key) == "noted":
                service.skipped_keys.append(key)
            case "extra_hosts" if "host.docker.internal" in str(value):
                pass  # Every image knows this name.
            case "container_name" | "hostname":
                service.aliases.append(self.expand(value))
            case "networks":
                for network in filter(None, value.values() if isinstance(value, dict) else ()):
                    service.aliases += self.read_words(network.get("aliases", []))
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
                service.profiles.extend(self.read_words(value))
            case "command" | "entrypoint":
                setattr(service, key, self.read_words(value))
                if self.variables.is_overridden(str(value)):
                    problem = "gets Compose's default for a variable, not the value in .env"
                    self.report(f"{key}.default", problem)
            case "ports" | "expose":
                getattr(service, key).append(self.read_port(value))
            case "volumes":
                self.add_mount(value)
            case "secrets":
                get = self.read_fields(value, "source")
                target = posixpath.join("/run/secrets", get("target") or get("source"))
                service.secrets[target] = get("source")
            case "env_file":
                get = self.read_fields(value, "path")
                service.env_files.append(self.locate(get("path")))
                if get("required") == "false":
                    self.optional_files.add(service.env_files[-1])
                if get("format") == "raw":
                    self.raw_files.add(service.env_files[-1])
            case "environment":
                for name, variable in self.read_variables(value).items():
                    self.set_variable(name, variable)
            case "build":
                self.add_build(value)
            case "healthcheck":
                service.healthcheck = self.read_healthcheck(value)
                for name in value.keys() - {"test"}:
                    service.health_options[name] = self.read_fields(value)(name)
            case "depends_on":
                for name, entry in value.items():
                    service.depends_on[self.expand(name)] = self.read_fields(entry)("condition")
            case "privileged" | "init":
                setattr(service, key, _is_true(self.expand(value)))
            case "scale":
                service.replicas = _parse_count(self.expand(value))
            case "deploy":
                limits = (value.get("resources") or {}).get("limits") or {}
                service.limits |= {name: self.read_fields(limits)(name) for name in limits}
                if self.read_fields(value.get("restart_policy"))("condition") == "none":
                    service.restart = "no"
                if replicas := self.read_fields(value)("replicas"):
                    service.replicas = _parse_count(replicas)
            case _:
                raise ValueError("is not supported")

    def locate(self, path: str) -> str:
        return locate(self.directory, path)

    def read_fields(self, value: Any, short_key: str = "") -> Callable[[str], str]:
        """Return a getter for the values of a mapping. A string is the value of `short_key`."""
        table = {short_key: value} if isinstance(value, str) else value or {}
        return lambda key: self.expand(str(table.get(key) or ""))

    def read_words(self, value: str | list[str]) -> tuple[str, ...]:
        if isinstance(value, list):
            return tuple(map(self.expand, value))
        return tuple(shlex.split(self.expand(value).replace("\\\n", " ")))

    def read_variables(self, table: Mapping[str, str | None]) -> dict[str, Value]:
        templates = {self.expand(name): template for name, template in table.items()}
        return {name: self.variables.resolve(name, templates[name], {}) for name in templates}

    def set_variable(self, name: str, value: Value) -> None:
        service = self.service
        service.environment[name] = value.text
        if value.override is not None:
            service.overrides[name] = value.override
        if value.is_unset:
            service.unset.add(name)
            with suppress(ValueError):
                sample = interpolate(value.text or f"${{{name}:-}}", self.variables.samples)
                service.samples[name] = re.sub(r":?\?[^{}]*(?=\})", "", sample)

    def add_env_files(self) -> None:
        """Add the variables that `environment` lacks. A later file overrides an earlier one."""
        service = self.service
        declared = dict(service.environment)
        values: dict[str, Value] = {}
        samples: dict[str, str] = {}
        for path in service.env_files:
            if self.files.has_values(path):
                text = self.files.public[path]
                for name, template in iter_templates(text, is_raw=path in self.raw_files):
                    earlier = {key: one.text for key, one in values.items() if not one.is_unset}
                    earlier |= {key: declared[key] for key in declared.keys() - service.unset}
                    values[name] = self.variables.resolve(name, template, earlier)
                    samples.pop(name, None)
                continue
            file_samples = self.files.read_samples(path)
            if path in self.files.private or path not in self.optional_files:
                service.absent_files[path] = [name for name in file_samples if file_samples[name]]
            values |= dict.fromkeys(file_samples, Value("", is_unset=True))
            samples |= file_samples
        for name in filter(lambda name: name not in declared, values):
            self.set_variable(name, values[name])
            if name in samples:
                service.samples[name] = samples[name]
        service.environment = dict.fromkeys(values, "") | service.environment

    def add_build(self, table: Mapping[str, Any]) -> None:
        """Convert `build`. Fields without a value are omitted and reported."""
        get = self.read_fields(table)
        if get("dockerfile_inline"):
            raise ValueError("dockerfile_inline is not supported")
        fields = {key: get(key) for key in ("context", "dockerfile", "target")}
        unset = [key for key in fields if "$" in fields[key]]
        fields |= dict.fromkeys(unset, "")
        args = self.read_variables(table.get("args") or {})
        secrets = {}
        for entry in table.get("secrets") or ():
            secret = self.read_fields(entry, "source")
            secrets[secret("target") or secret("source")] = self.find_secret(secret("source"))
        self.service.build = Build(
            context=self.locate(fields["context"] or "."),
            dockerfile=posixpath.normpath(fields["dockerfile"] or "Dockerfile"),
            target=fields["target"],
            args={name: arg.text for name, arg in args.items() if not arg.is_unset},
            unset_args={
                name: _find_variable(arg.text) or name for name, arg in args.items() if arg.is_unset
            },
            secrets=secrets,
            overrides={
                name: arg.override for name, arg in args.items() if arg.override is not None
            },
        )
        for name in ("ssh", "additional_contexts"):
            if name in table:
                raise ValueError(f"{name} is not supported")
        if unset:
            raise ValueError(f"has no value for {', '.join(unset)}")

    def find_secret(self, name: str) -> str:
        """Return the variable or the file that holds a secret."""
        get = self.read_fields((self.model.get("secrets") or {}).get(name))
        if get("file"):
            return f"./{self.locate(get('file'))}"
        return get("environment") or to_variable(name)

    def read_port(self, value: str | dict[str, str]) -> PublishedPort:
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

    def add_mount(self, value: object) -> None:
        get = self.read_fields(value, "target")
        source, target, kind = get("source"), get("target"), get("type") or "volume"
        if not source and ":/" in target:  # Compose cannot split an entry at a variable.
            source, _, rest = target.rpartition(":/")
            target = f"/{rest}"
        target, _, mode = target.partition(":")
        mode = mode or get("read_only")  # See compose_stand_ins.py.
        is_read_only = _is_true(mode) or "ro" in mode.split(",")
        if not target.startswith("/") or "$" in target:
            raise ValueError("has an entry without an absolute path in the container")
        if kind == "volume" and source.startswith((".", "/", "~", "$")):
            kind = "bind"
        if kind == "bind" and target.endswith("/.env"):  # The application reads this file itself.
            self.service.env_files.insert(0, self.locate(source))
        last_directory = posixpath.dirname(self.selection.paths[-1])
        is_relative = kind == "bind" and not source.startswith(("/", "~", "$"))
        if is_relative and last_directory != self.directory:
            source = posixpath.relpath(self.locate(source), last_directory or ".")
        self.service.volumes.append(Mount(posixpath.normpath(target), source, kind, is_read_only))
        if "$" in mode:
            raise ValueError(f"has no value for the mode of {target}, which becomes writable")
        volume = (self.model.get("volumes") or {}).get(source) or {}
        if kind == "volume" and (
            volume.get("driver_opts") or volume.get("driver", "local") != "local"
        ):
            raise ValueError(f"{source} has a driver or its options, but becomes a local directory")

    def read_healthcheck(self, table: Mapping[str, Any]) -> tuple[str, ...] | None:
        test = table.get("test")
        if _is_true(self.read_fields(table)("disable")):
            return ()
        if not test:
            return None
        kind, *words = self.read_words(["CMD-SHELL", test] if isinstance(test, str) else test)
        return ("/bin/sh", "-c", " ".join(words)) if kind == "CMD-SHELL" else tuple(words)


def _find_variable(text: str) -> str:
    return (match["bare"] or match["name"]) if (match := REFERENCE.fullmatch(text)) else ""


def _is_true(text: str) -> bool:
    return text.lower() in ("true", "yes", "on", "y")


def _parse_count(text: str) -> int:
    if not text.isdecimal():
        raise ValueError(f"{text!r} is not a number of instances")
    return int(text)
