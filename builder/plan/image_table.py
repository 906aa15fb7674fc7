"""Parse the [image] table of plan.toml, and add what it implies to the plan."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from builder.plan.build_table import VARIABLE
from builder.plan.conda_dependency import CondaDependency
from builder.plan.connections import add_default_port
from builder.plan.model import Image, Plan, Problem, Service, StepTexts
from builder.plan.source import RELATIVE, FolderSource
from builder.plan.table_reader import TableReader, brief
from hart.image.host_names import SELF, is_external, is_valid_host, split_target
from hart.image.settings import is_storable_path
from hart.runtime.assets import URL_PATH_PATTERN
from hart.runtime.backing_services import BACKING_SERVICES
from hart.target import Target

REFERENCE: Final = re.compile(
    r"(?P<name>(?:[a-zA-Z0-9][a-zA-Z0-9.-]*(?::[0-9]+)?/)?[a-z0-9][a-z0-9._/-]*)"
    r"(?::(?P<tag>\w[\w.-]{0,127}))?(?:@(?P<digest>sha256:[0-9a-f]{64}))?",
    re.ASCII,
)
PASST: Final = CondaDependency("passt")
RUNTIME: Final = (CondaDependency("runc", "1.4"), PASST)
SOURCE_KEYS: Final = ("dockerfile", "reference", "archive")
BUILD_KEYS: Final = ("context", "target", "args", "args_from_env", "secrets", "include")
BUILD_NAME: Final = re.compile(r"[\w.-]+", re.ASCII)
PATH_KEYS: Final = ("volumes", "data_files", "disposable")
INSIDE: Final = "a path inside the application directory"


def read_image(table: TableReader) -> Image:
    table.aliases = {"build_args": "args", "port": "ports = { port = 80 }", "name": "reference"}
    table.elsewhere = dict.fromkeys(("command", "entrypoint"), "in [service], as part of run")
    if sum(bool(table.left.get(key)) for key in SOURCE_KEYS) != 1:
        table.problem(None, f"[image] must set exactly one of {', '.join(SOURCE_KEYS)}")
    for key in BUILD_KEYS:
        if table.has(key) and not table.has("dockerfile"):
            table.problem(key, f"{key} applies only to a dockerfile")
    has_ports = table.has("ports")
    ports = table.take_map("ports", lambda reader, key: reader.take_whole(key, 0, 65535))
    if 0 in list(ports.values())[1:]:
        table.problem("ports", "only the first port can be 0")
    include = table.take_texts("include", pattern=RELATIVE, what=INSIDE) or ()
    image = Image(
        dockerfile=table.take_text("dockerfile", pattern=RELATIVE, what=INSIDE) or "",
        context=table.take_text("context", pattern=RELATIVE, what=INSIDE) or ".",
        target=table.take_text("target") or "",
        args=table.take_map("args", TableReader.take_text),
        args_from_env=_take_sources(table, "args_from_env"),
        secrets=_take_sources(table, "secrets"),
        include=tuple(path.rstrip("/") for path in include),
        reference=table.take_text("reference", pattern=REFERENCE, what="an image reference") or "",
        archive=table.take_text("archive", pattern=RELATIVE, what=INSIDE) or "",
        ports=ports if has_ports else None,
        config_files=table.take_map("config_files", TableReader.take_text),
        static=_take_static(table),
        hosts=table.take_map("hosts", _take_host),
        init=table.take("init", bool, default=False),
        share_volumes=table.take("share_volumes", bool, default=False),
        directory=table.take_text("directory") or "",
        user=table.take_text("user") or "",
        **{key: _take_paths(table, key) for key in PATH_KEYS},
    )
    for name, target in image.hosts.items():
        if is_external(target) and split_target(target)[1] in (image.ports or {}).values():
            table.problem(
                "hosts", f"{name} has the image's own port; pass its address in a variable"
            )
    for path in image.config_files.values():
        if not is_storable_path(path):
            table.problem("config_files", f"{brief(path)} in config_files is not an absolute path")
    for variable in sorted({*image.args_from_env.values()} & {*image.secrets.values()}):
        table.problem("args_from_env", f"{variable} is a secret, which an argument would expose")
    table.finish()
    return image


def _take_sources(table: TableReader, key: str) -> dict[str, str]:
    """Read a table of names and their sources, or a list of variables that keep their names."""
    if isinstance(table.left.get(key), list):
        sources = {name: name for name in table.take_texts(key) or ()}
    else:
        sources = table.take_map(key, TableReader.take_text)
    allows_files = key == "secrets"
    expected = 'a variable, or a file such as "./token"' if allows_files else "a variable"
    for name, source in sources.items():
        if not BUILD_NAME.fullmatch(name):
            table.problem(key, f"{brief(name)} in {key} is not a valid name")
        elif not (VARIABLE.fullmatch(source) or (allows_files and "/" in source)):
            table.problem(key, f"{name} in {key} must name {expected}")
        elif source in ("STEAD_TOKEN", "HAB_AUTH_TOKEN"):
            table.problem(key, f"{source} would allow the build to publish packages")
    return sources


def _take_host(table: TableReader, name: str) -> str | None:
    target = table.take_text(name)
    if target is None:
        return None
    is_known = target == SELF or is_external(target) or target.partition(":")[0] in BACKING_SERVICES
    if is_known and is_valid_host(name, add_default_port(target)):
        return target
    examples = 'db = "postgresql", cache = "redis:6380", mq = "10.0.0.5:5672" or web = "self"'
    table.problem(name, f"{name} = {brief(target)} is not an entry of hosts, such as {examples}")
    return None


def _take_static(table: TableReader) -> dict[str, str]:
    static = table.take_map("static", TableReader.take_text)
    for path, directory in static.items():
        if not URL_PATH_PATTERN.fullmatch(path):
            table.problem("static", f'{brief(path)} in static is not a URL path, such as "/static"')
        if not is_storable_path(directory.rstrip("/")):
            table.problem("static", f"{brief(directory)} in static is not an absolute path below /")
    return {path.rstrip("/") or "/": directory.rstrip("/") for path, directory in static.items()}


def _take_paths(table: TableReader, key: str) -> tuple[str, ...]:
    paths = tuple(path.rstrip("/") or "/" for path in table.take_texts(key) or ())
    for path in paths:
        if not is_storable_path(path):
            table.problem(key, f"{brief(path)} in {key} is not an absolute path that can hold data")
    return paths


def find_conflicts(plan: Plan) -> Iterator[Problem]:
    """Yield the settings that cannot be combined with an image."""
    service = plan.service or Service()
    conflicts = {
        ("source",): (plan.sources or plan.folders or plan.locks, "add the files to the image"),
        ("steps",): (plan.steps != StepTexts(), "move the commands to the Dockerfile"),
        ("bundle",): (plan.bundle, "give the bundle its own plan"),
        ("environment", "push"): (plan.environment_push, "use [environment.set]"),
        ("build", "network"): (plan.build.network is False, "the image builder uses the network"),
        ("build", "cache"): (plan.build.cache, "the image builder has its own cache"),
        ("build", "format"): (plan.build.format == "habitat", "Habitat cannot run an image"),
        ("build", "pass_env"): (plan.build.pass_env, "use args_from_env or secrets in [image]"),
        ("service", "user"): (service.user == "root", 'set user = "root" in [image]'),
        ("service", "listen"): (service.listen, "use ports in [image]"),
        ("service", "data"): (service.data, "use volumes or data_files in [image]"),
        ("service", "assets"): (service.assets, "use static in [image]"),
        ("service", "static"): (service.static, "use static in [image]"),
        ("service", "ready"): (
            service.ready and service.ready.kind in ("fd", "notify"),
            "use an http, tcp or exec probe",
        ),
    }
    for key, (is_set, advice) in conflicts.items():
        if is_set:
            yield Problem(key, f"this setting of {key[-1]} does not work with [image]: {advice}")


def needs_debian_pasta(plan: Plan, target: Target) -> bool:
    """Return whether a package must bring pasta, which conda-forge builds only for x86-64."""
    return plan.image is not None and target == Target.AARCH64_LINUX and PASST in plan.conda_deps


def select_conda_deps(plan: Plan, target: Target) -> tuple[CondaDependency, ...]:
    """Return the runtime dependencies that conda-forge supplies for a target."""
    if needs_debian_pasta(plan, target):
        return tuple(dependency for dependency in plan.conda_deps if dependency != PASST)
    return plan.conda_deps


def add_image(plan: Plan, image: Image) -> Plan:
    """Return the plan with its image, the container runtime and the files of the build context."""
    named = {dependency.name for dependency in plan.conda_deps}
    include = tuple(path for path in image.include if path != ".git")
    context = FolderSource(path=".", include=include, keeps_links=True)
    return replace(
        plan,
        image=image,
        service=plan.service or Service(),
        conda_deps=(*plan.conda_deps, *(tool for tool in RUNTIME if tool.name not in named)),
        folders=(context,) if image.dockerfile else (),
    )
