"""Parse plan.toml, whose keys are described in docs/reference/plan.md.

An unknown key is an error and gets a "did you mean" suggestion. All problems are reported together,
each with its file and line. Values that end up in shell commands, paths or metadata files must be a
single line and match a strict pattern.

The `take_*` functions and methods consume a key of a table. A `TableReader` keeps the unread keys
in `left` and the valid keys in `known`, and `finish()` reports the unread keys as unknown. See
service.py for the [service] table and folder.py for the plan directory.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from builder.plan.build_settings import BuildSettings
from builder.plan.build_table import read_build
from builder.plan.connections import VARIABLE, add_implied_binds, read_connections
from builder.plan.image_table import PATH_KEYS, add_image, find_conflicts, read_image
from builder.plan.model import TEMPLATE, Plan, Problem, Process, Service, StepTexts, cross_check
from builder.plan.processes import read_processes
from builder.plan.service import read_service
from builder.plan.source import RELATIVE, SOURCE_TYPES, FolderSource, LockSource, Scheme, Source
from builder.plan.source_table import read_sources
from builder.plan.table_reader import TableReader
from hart.bundle import find_problems
from hart.config.toml_lines import KeyPath, find_key_lines, find_line
from hart.ident import NAME, ORIGIN, VERSION
from hart.runtime.host_paths import HOST_PATH_KEYS
from hart.runtime.resource_limits import LIMITS, LOG_SETTINGS
from hart.toml import loads
from steadlib.errors import FormatError, LimitError, PlanError
from steadlib.limits import PLAN_MAX

# Matches a relative directory without ".." components. It must be usable as one word in compiler
# flags and in colon-separated lists.
DIRECTORY = re.compile(r"""(?!/)(?!(?:.*/)?\.\.(?:/|\Z))[^\s\x00-\x1f\x7f:;"'$`\\]{1,255}""")
KEY = re.compile(r"[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*")
FORBIDDEN_VARIABLES = (
    "PATH",
    "LD_RUN_PATH",
    "LDFLAGS",
    "CFLAGS",
    "CPPFLAGS",
    "CXXFLAGS",
    "PKG_CONFIG_PATH",
)
# Maps keys that users commonly try in [package] to the correct keys, for error messages.
FROM_PLAN_SH = {
    "pkg_name": "name",
    "pkg_version": "version",
    "pkg_origin": "origin",
    "pkg_deps": "deps",
    "pkg_build_deps": "build_deps",
    "dependencies": "deps",
    "build_dependencies": "build_deps",
    "licenses": "license",
    "homepage": "upstream_url",
    "url": "upstream_url",
}
# The same for [steps].
FROM_STEPS = {"configure": "prepare", "compile": "build", "test": "check", "package": "install"}
# Maps each key to where it belongs, for the error message about a key in the wrong table.
PLACES = {
    **dict.fromkeys(
        (
            "name",
            "version",
            "origin",
            "description",
            "license",
            "upstream_url",
            "maintainer",
            "deps",
            "build_deps",
            "bin_dirs",
            "lib_dirs",
            "include_dirs",
            "pconfig_dirs",
            "interpreters",
        ),
        "in [package]",
    ),
    **dict.fromkeys(("prepare", "build", "check", "install"), "in [steps]"),
    **dict.fromkeys(("run", "user", "group", "stop_signal", "stop_timeout_s"), "in [service]"),
    **dict.fromkeys(
        ("new_privileges", "private_tmp", "listen", "overlap", "routes"), "in [service]"
    ),
    **dict.fromkeys(HOST_PATH_KEYS, "in [service]"),
    **dict.fromkeys(LIMITS, "in the [service.limits] table"),
    **dict.fromkeys(LOG_SETTINGS, "in the [service.logs] table"),
    **{
        key: f"in the [service.{key}] table"
        for key in ("ready", "health", "drain", "timeouts", "assets")
    },
    **dict.fromkeys((*map(str, Scheme), "folder", "lock"), "in [[source]]"),
    **dict.fromkeys(("sha256", "unpack", "strip", "filename", "into"), "in [[source]]"),
    **{
        key: f"in a [[source]] that sets {scheme}"
        for scheme, rules in SOURCE_TYPES.items()
        for key in rules.keys
    },
    **dict.fromkeys(("network", "cache", "pass_env", "host_libraries", "format"), "in [build]"),
    **dict.fromkeys(("python", "extras", "groups"), "in a [[source]] that sets lock"),
    **dict.fromkeys(("dockerfile", *PATH_KEYS), "in [image]"),
    "schema": "in [config]",
    "exposes": "at the top of the plan, before the first table header, or in [exports]",
    **{
        key: f"in a separate table, {shown}"
        for key, shown in {
            "bundle": "[bundle.NAME]",
            "process": "[process.NAME]",
            "service": "[service]",
            "steps": "[steps]",
            "connections": "[connections]",
            "exports": "[exports]",
            "binds": "[binds]",
            "binds_optional": "[binds_optional]",
            "config": "[config]",
            "source": "[[source]]",
            "environment": "[environment.set] or [environment.push]",
        }.items()
    },
}


def read_plan(text: str, *, thing: str) -> Plan:
    """Parse a plan, or raise a PlanError that lists all problems.

    `thing` is the file name to use in error messages.
    """
    if len(text.encode()) > PLAN_MAX:
        raise PlanError(thing, f"is larger than {PLAN_MAX} bytes")
    data = parse(text, thing)
    problems: list[Problem] = []
    top = TableReader(
        data,
        path=(),
        problems=problems,
        aliases={"sources": "[[source]]", "step": "[steps]", "svc": "[service]"},
        elsewhere=PLACES,
    )
    plan = read_top(top)
    problems += cross_check(plan)
    if problems:
        raise plan_error(thing, located(problems, find_key_lines(text)))
    return plan


def read_service_toml(text: str, *, thing: str) -> Service:
    """Parse the service.toml file that accompanies a plan.sh.

    The file holds the [service] settings for which plan.sh has no variables. If it is invalid,
    raise a PlanError that lists all problems.
    """
    data = parse(text, thing)
    problems: list[Problem] = []
    for key in ("run", "user", "group", "stop_signal", "stop_timeout_s"):
        if data.pop(key, None) is not None:
            message = (
                f"set {key} in plan.sh: pkg_svc_run, pkg_svc_user, pkg_svc_group, "
                "pkg_shutdown_signal, …"
            )
            problems.append(Problem((key,), message))
    service = read_service(TableReader(data, path=(), problems=problems))
    if problems:
        raise plan_error(thing, located(problems, find_key_lines(text)))
    return service


def read_build_toml(text: str, *, thing: str) -> BuildSettings:
    """Parse the build.toml file that accompanies a plan.sh.

    The file holds the keys of the [build] table. If it is invalid, raise a PlanError that lists all
    problems.
    """
    data = parse(text, thing)
    problems: list[Problem] = []
    settings = read_build(TableReader(data, path=(), problems=problems))
    if problems:
        raise plan_error(thing, located(problems, find_key_lines(text)))
    return settings


def parse(text: str, thing: str) -> dict[str, Any]:
    """Parse TOML text, raising PlanError if it is invalid."""
    try:
        return loads(text, thing=thing, limit=PLAN_MAX)
    except (FormatError, LimitError) as error:
        line = error.data.get("line")
        # Omit the line number here, because it is appended to `thing` below.
        cause = str(error.data.get("problem", error.cause))
        if column := error.data.get("column"):
            cause = f"column {column}: {cause}"
        raise PlanError(
            f"{thing}:{line}" if line else thing,
            cause,
            next=error.next,
            error_code=error.error_code,
            **error.data,
        ) from error


def located(problems: Sequence[Problem], lines: dict[KeyPath, int]) -> list[tuple[int | None, str]]:
    """Return (line number, message) for each problem, sorted by line."""
    # TOML puts `exposes` in the [exports] table if the key follows that header.
    fallback_keys: dict[KeyPath, KeyPath] = {("exposes",): ("exports", "exposes")}
    entries = [
        (
            find_line(lines, problem.key) or find_line(lines, fallback_keys.get(problem.key, ())),
            problem.message,
        )
        for problem in problems
    ]
    return sorted(entries, key=lambda entry: entry[0] or 0)


def plan_error(thing: str, problems: Sequence[tuple[int | None, str]]) -> PlanError:
    """Combine one or more problems into a single PlanError."""
    data = [{"file": thing, "line": line, "message": message} for line, message in problems]
    line, cause = problems[0]
    if len(problems) > 1:
        cause = f"{len(problems)} problems"
        for problem_line, message in problems:
            location = f"{thing}:{problem_line}: " if problem_line else ""
            cause += f"\n  {location}{message}"
        line = None
    return PlanError(
        f"{thing}:{line}" if line else thing,
        cause,
        next="see docs/reference/plan.md for the valid keys",
        problems=data,
    )


def read_top(top: TableReader) -> Plan:
    """Build a Plan from the top-level table, recording any problems in the reader."""
    package = top.take_table("package")
    package.aliases = FROM_PLAN_SH
    if not top.known & top.left.keys() and not package.left:
        top.problem(None, "the [package] table is missing")
    steps = top.take_table("steps")
    config = top.take_table("config")
    environment = top.take_table("environment")
    steps.aliases = FROM_STEPS
    schema = config.take_text("schema", pattern=RELATIVE, what="a path inside the plan directory")
    service = read_service(top.take_table("service")) if top.has("service") else None
    exports = top.take_table("exports")
    exposes = _take_exposes(top, exports)
    # These optional tables are read only if present, but may always be suggested for a typo.
    top.known.update(("service", "process", "bundle", "source", "image", "connections"))
    if top.has("connections"):
        connections = read_connections(top, allows_files=top.has("image"))
        service = replace(service or Service(), connections=connections)
    if top.has("process") and (processes := take_processes(top)):
        service = replace(service or Service(), processes=processes)
    bundle = take_bundle(top) if top.has("bundle") else {}
    sources, folders, locks = take_sources(top) if top.has("source") else ((), (), ())
    origin, package_name, version = _take_identity(package)
    deps, conda_deps = package.take_dependencies("deps")
    build_deps, conda_build_deps = package.take_dependencies("build_deps")
    plan = Plan(
        origin=origin,
        # The placeholders let parsing continue, so that all problems are reported together.
        name=package_name or "unnamed",
        version=version or "0",
        description=package.take_text("description", lines=True) or "",
        license=package.take_texts("license", single=True) or (),
        upstream_url=package.take_text("upstream_url") or "",
        maintainer=package.take_text("maintainer") or "",
        deps=deps,
        build_deps=build_deps,
        conda_deps=conda_deps,
        conda_build_deps=conda_build_deps,
        refresh_channel="",  # Only a plan.sh names one.
        **{
            name: take_dirs(package, name)
            for name in ("bin_dirs", "lib_dirs", "include_dirs", "pconfig_dirs")
        },
        interpreters=take_dirs(package, "interpreters") or (),
        sources=sources,
        folders=folders,
        locks=locks,
        steps=_take_steps(steps),
        build=read_build(top.take_table("build")),
        image=None,  # `add_image` sets this below.
        service=service,
        bundle=bundle,
        exports=exports.names(take_key),  # `names()` reads every remaining key.
        exposes=exposes,
        binds=top.take_map("binds", take_bind),
        binds_optional=top.take_map("binds_optional", take_bind),
        environment=environment.take_map("set", take_variable),
        environment_push=environment.take_map("push", take_variable),
        schema_file=schema or "config.schema.json",
        schema_required=schema is not None,
    )
    if top.has("image"):
        top.problems += find_conflicts(plan)
        plan = add_image(plan, read_image(top.take_table("image")))
    for reader in (package, steps, config, environment, top):
        reader.finish()
    return add_implied_binds(plan)


def _take_identity(package: TableReader) -> tuple[str | None, str | None, str | None]:
    """Read the origin, name and version. Each is None if it is missing or invalid."""
    origin = package.take_text(
        "origin", pattern=ORIGIN, what="a valid origin ([a-z0-9][a-z0-9_-]*)"
    )
    name = package.take_text(
        "name", required=True, pattern=NAME, what="a valid name (letters, digits, _ and -)"
    )
    version = package.take_text(
        "version",
        required=True,
        pattern=VERSION,
        what="a valid version (letters, digits and . _ + ~ ^ @ = , % -)",
    )
    return origin, name, version


def _take_exposes(top: TableReader, exports: TableReader) -> tuple[str, ...]:
    """Read the names of the exports that are ports."""
    exposes = top.take_texts("exposes", pattern=NAME, what="the name of an export") or ()
    # TOML puts `exposes` in the [exports] table if the key follows that header.
    if isinstance(exports.left.get("exposes"), list):
        exposes += exports.take_texts("exposes", pattern=NAME, what="the name of an export") or ()
    return exposes


def _take_steps(steps: TableReader) -> StepTexts:
    return StepTexts(
        **{
            name: steps.take_text(name, lines=True) or ""
            for name in ("prepare", "build", "check", "install")
        }
    )


def take_processes(top: TableReader) -> dict[str, Process]:
    return read_processes(top.take_table("process"))


def take_bundle(top: TableReader) -> dict[str, Any]:
    table = top.take_table("bundle").left
    top.problems += [Problem(("bundle", *path), message) for path, message in find_problems(table)]
    return dict(table)


def take_sources(
    top: TableReader,
) -> tuple[tuple[Source, ...], tuple[FolderSource, ...], tuple[LockSource, ...]]:
    return read_sources(top)


def take_dirs(reader: TableReader, key: str) -> tuple[str, ...] | None:
    return reader.take_texts(
        key, pattern=DIRECTORY, what="a directory relative to the prefix, without spaces"
    )


def take_key(reader: TableReader, name: str) -> str | None:
    """Read the configuration key that the export `name` refers to."""
    return checked_name(
        reader,
        name,
        reader.take_text(name, pattern=KEY, what="a dotted key in default.toml, such as http.port"),
    )


def take_bind(reader: TableReader, name: str) -> tuple[str, ...] | None:
    return checked_name(
        reader, name, reader.take_texts(name, pattern=NAME, what="the name of an export")
    )


def take_variable(reader: TableReader, name: str) -> str | None:
    value = reader.take_text(name)
    if not VARIABLE.fullmatch(name):
        reader.problem(name, f"{name!r} is not a valid environment variable name")
    elif name in FORBIDDEN_VARIABLES:
        reader.problem(
            name,
            f"{name} is computed by the build; use bin_dirs, lib_dirs, include_dirs or "
            "pconfig_dirs",
        )
    elif value is not None and TEMPLATE.search(value):
        quoted = re.sub(r"\{\{\s*(?!sh\s)", "{{sh ", value)
        advice = (
            f"set it at startup instead, in [service] with run = '{name}={quoted} PROGRAM', or in "
            "hooks/run"
        )
        reader.problem(
            name,
            f"{name} cannot be a template: its value is fixed at build time, and only $prefix is "
            f"expanded; {advice}",
        )
    return value


def checked_name[T](reader: TableReader, name: str, value: T | None) -> T | None:
    """Return the value, or record a problem if its name is invalid in a metadata file."""
    if not NAME.fullmatch(name):
        reader.problem(name, f"{name!r} is not a valid name (letters, digits, _ and -)")
        return None
    return value
