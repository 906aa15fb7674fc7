"""The data model that plan.toml and plan.sh share.

Values are immutable and are validated during parsing. Every source has at least one pin (a download
location), and pins are tried in order. Durations are in seconds.

See plan_toml.py and plan_sh.py for parsing, folder.py for the plan directory, and builder/build.py
for building.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any

from builder.plan.accepted_version import INCLUDED_ORIGIN
from builder.plan.build_settings import BuildSettings
from builder.plan.conda_dependency import CondaDependency
from builder.plan.source import FolderSource, LockSource, Source
from hart.ident import Ident
from hart.runtime.probes import ProbeKind

# Part of the build cache key. Increase it whenever the same plan would produce a different result.
BUILDER_FORMAT = 4

SIGNALS = (
    "HUP", "INT", "QUIT", "ILL", "ABRT", "FPE", "KILL", "USR1", "SEGV", "USR2", "ALRM", "TERM",
    "CHLD",
)  # fmt: skip
# Matches a template expression that uses Stead's data, such as {{cfg.port}}. Other expressions in
# braces, such as {{.Level}}, may be meant for the program itself.
TEMPLATE = re.compile(r"\{\{[^}]*\b(?:pkg|cfg|svc|sys|bind)\.")
# Matches the variables by which steps refer to the installation prefix.
OWN_PREFIX = re.compile(r"\$(?:(?:prefix|PREFIX|pkg_prefix)\b|\{(?:prefix|PREFIX|pkg_prefix)\})")


@dataclass(frozen=True, slots=True, kw_only=True)
class StepTexts:
    """The shell code for a plan's four build steps. Empty steps are skipped."""

    prepare: str = ""
    build: str = ""
    check: str = ""
    install: str = ""


COUNTS = ("failures", "successes", "restart_after")  # The probe settings that must be integers.


@dataclass(frozen=True, slots=True, kw_only=True)
class Probe:
    """A readiness or health probe.

    `target` is normally a template. It is the descriptor number for an `fd` probe and is empty for
    a `notify` probe. `numbers` holds the probe's remaining service.toml settings.
    """

    kind: ProbeKind
    target: str
    numbers: dict[str, float] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Process:
    """An additional process of a service, such as a worker or a scheduled job.

    Only a job has a `schedule`, which holds its scheduling keys in service.toml format.
    """

    run: str
    instances: int | None = None
    schedule: dict[str, str] = field(default_factory=dict)
    timeout_s: float | None = None
    stop_signal: str | None = None
    stop_timeout_s: int | None = None
    connections: dict[str, str] = field(default_factory=dict)  # These extend the service's.
    limits: dict[str, int | float | str] = field(default_factory=dict)
    ready: Probe | None = None
    health: Probe | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """A plan's [service] table. `run` is None if the plan provides hooks/run instead."""

    run: str | None = None
    setup: str = ""  # Shell code with which every script begins.
    connections: dict[str, str] | None = None  # The [connections] table, if the plan has one.
    user: str = "hab"
    group: str = "hab"
    stop_signal: str | None = None
    stop_timeout_s: int | None = None
    new_privileges: bool = False
    private_tmp: bool = False
    # The paths of the host that an isolated service may use. Directories end with a slash.
    readable_paths: tuple[str, ...] = ()
    writable_paths: tuple[str, ...] = ()
    # Templates for the addresses whose listening sockets are passed to the program.
    listen: tuple[str, ...] = ()
    # Whether two instances can run concurrently. With None, only the release hook overlaps.
    overlap: bool | None = None
    # Whether templates receive the domains and members of all services, as a reverse proxy
    # requires.
    routes: bool = False
    # The public directories of the package, keyed by URL path.
    assets: dict[str, str] = field(default_factory=dict)
    # The directories that the reverse proxy serves in place of the program, keyed by URL path.
    static: dict[str, str] = field(default_factory=dict)
    # The paths that the program writes in its package. Directories end with a slash.
    data: tuple[str, ...] = ()
    # Resource limits, as in service.toml.
    limits: dict[str, int | float | str] = field(default_factory=dict)
    # Log settings, as in service.toml.
    logs: dict[str, int | float | str] = field(default_factory=dict)
    ready: Probe | None = None
    health: Probe | None = None
    # Connection draining, as in service.toml.
    drain: dict[str, float] = field(default_factory=dict)
    timeouts: dict[str, float] = field(default_factory=dict)  # Hook timeouts, as in service.toml.
    processes: dict[str, Process] = field(default_factory=dict)  # The [process.NAME] tables.


@dataclass(frozen=True, slots=True, kw_only=True)
class Image:
    """A plan's [image] table. Paths on the build machine are relative to the application."""

    dockerfile: str = ""
    context: str = "."
    target: str = ""
    args: dict[str, str] = field(default_factory=dict)
    args_from_env: dict[str, str] = field(default_factory=dict)  # Maps arguments to variables.
    secrets: dict[str, str] = field(default_factory=dict)  # Maps IDs to variables or files.
    include: tuple[str, ...] = ()  # The ignored paths that the build context needs.
    reference: str = ""
    archive: str = ""
    ports: dict[str, int] | None = None  # None selects the port that the image exposes.
    volumes: tuple[str, ...] = ()
    data_files: tuple[str, ...] = ()
    disposable: tuple[str, ...] = ()
    config_files: dict[str, str] = field(default_factory=dict)
    static: dict[str, str] = field(default_factory=dict)
    hosts: dict[str, str] = field(default_factory=dict)  # Maps host names to binds or "self".
    init: bool = False
    share_volumes: bool = False
    user: str = ""
    directory: str = ""

    @property
    def required_inputs(self) -> list[str]:
        """The variables and files on the user's machine without which the build cannot start."""
        variables = (source for name, source in self.args_from_env.items() if name not in self.args)
        return [*variables, *self.secrets.values()]

    @property
    def source(self) -> str:
        return self.dockerfile or self.reference or self.archive


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """A description of how to build and run a package.

    Directories are relative to the installation prefix. None selects whichever conventional
    directories exist.
    """

    origin: str | None  # If None, the origin comes from the command line or the environment.
    name: str
    version: str
    description: str = ""
    license: tuple[str, ...] = ()
    upstream_url: str = ""
    maintainer: str = ""
    deps: tuple[Ident, ...] = ()
    build_deps: tuple[Ident, ...] = ()
    # The conda-forge packages in the plan's `deps` and `build_deps`.
    conda_deps: tuple[CondaDependency, ...] = ()
    conda_build_deps: tuple[CondaDependency, ...] = ()
    refresh_channel: str = ""  # The edition of Habitat's `core` packages that a plan.sh asks for.
    bin_dirs: tuple[str, ...] | None = None
    lib_dirs: tuple[str, ...] | None = None
    include_dirs: tuple[str, ...] | None = None
    pconfig_dirs: tuple[str, ...] | None = None  # The directories of pkg-config files.
    interpreters: tuple[str, ...] = ()
    sources: tuple[Source, ...] = ()  # Files to download.
    folders: tuple[FolderSource, ...] = ()  # Directories of the application to copy.
    locks: tuple[LockSource, ...] = ()  # Lock files whose packages are fetched.
    steps: StepTexts = field(default_factory=StepTexts)
    build: BuildSettings = field(default_factory=BuildSettings)
    image: Image | None = None
    service: Service | None = None
    # The bundle's services, keyed by name as in bundle.toml.
    bundle: dict[str, dict[str, Any]] = field(default_factory=dict)
    # Maps the names that other services can read to dotted keys in the configuration.
    exports: dict[str, str] = field(default_factory=dict)
    exposes: tuple[str, ...] = ()  # The exports that are ports.
    # The named dependencies on other services, each with the exports that it requires.
    binds: dict[str, tuple[str, ...]] = field(default_factory=dict)
    binds_optional: dict[str, tuple[str, ...]] = field(default_factory=dict)
    # Variables that replace any existing value.
    environment: dict[str, str] = field(default_factory=dict)
    # Values that are prepended to those of the dependencies.
    environment_push: dict[str, str] = field(default_factory=dict)
    schema_file: str = "config.schema.json"
    schema_required: bool = False  # True if the plan names the schema file, which must then exist.


@dataclass(frozen=True, slots=True)
class Problem:
    """An error in a plan. `key` is the path to the key, with integers for array indexes."""

    key: tuple[str | int, ...]
    message: str


def in_place(value: str, prefix: str) -> str:
    """Expand $prefix and its aliases in the value of a runtime environment variable."""
    return OWN_PREFIX.sub(lambda _: prefix, value)


def cross_check(plan: Plan) -> list[Problem]:
    """Return the problems that involve more than one part of a plan."""
    problems = [
        Problem(("exposes",), f"{name!r} is not one of the exports")
        for name in plan.exposes
        if name not in plan.exports
    ]
    duplicate_binds = plan.binds.keys() & plan.binds_optional.keys()
    problems += [
        Problem(("binds_optional", name), f"{name!r} is also in [binds]")
        for name in duplicate_binds
    ]
    duplicate_variables = plan.environment.keys() & plan.environment_push.keys()
    problems += [
        Problem(("environment", "push", name), f"{name!r} is also in [environment.set]")
        for name in duplicate_variables
    ]
    if plan.bundle and plan.service is not None:
        problems.append(
            Problem(
                ("bundle",),
                "a package cannot be a bundle and a service: remove [bundle] or [service]",
            )
        )
    first_by_package: dict[Ident, Ident] = {}  # Keyed by ORIGIN/NAME, the ident's `family`.
    for dep in plan.deps:
        other = first_by_package.setdefault(dep.family, dep)
        if other is not dep:
            problems.append(
                Problem(("package", "deps"), f"{dep} is listed twice (also as {other})")
            )
        if (dep.origin, dep.name) == (plan.origin, plan.name):
            problems.append(Problem(("package", "deps"), f"{dep} is this package itself"))
        # A dependency such as included/node is built from a plan that ships with Stead, under this
        # package's origin. It would collide with a package that is itself named node.
        if (dep.origin, dep.name) == (INCLUDED_ORIGIN, plan.name):
            problems.append(
                Problem(
                    ("package", "deps"),
                    f"{dep} has the same name as this package: rename this package",
                )
            )
    return problems
