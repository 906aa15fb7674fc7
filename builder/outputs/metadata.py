"""Derive the metadata of a package from its plan, dependencies and installed files.

Paths are absolute and start with the package's installation prefix. Lists keep the order that they
have in the plan. Directories that the plan lists must exist. If the plan lists none, the
conventional directories are used where they exist.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import msgspec

from builder.build_state import Session
from builder.execution.environment_merge import merge_environments
from builder.plan.checks import get_dotted_key, is_port
from builder.plan.connection_script import connect_probes
from builder.plan.connections import list_all_connections
from builder.plan.model import COUNTS, Plan, Probe, Process, Service, in_place
from builder.plan.private_content import without_credentials
from hart.closure import merge_tdeps, runtime_path
from hart.ident import Ident
from hart.image.settings import SIGNAL_MARKER, ImageSettings
from hart.installed.c_library import CXX_MANIFEST_LINE, MANIFEST_LINE
from hart.metafiles import Metadata
from hart.root import DEFAULT_ROOT
from hart.runtime.probes import PROBES
from hart.toml import dumps, loads
from steadlib.errors import BuildError
from steadlib.files import translate_os_errors
from steadlib.text import decode_text

DEFAULT_DIRS = {
    "bin_dirs": ("bin", "sbin"),
    "lib_dirs": ("lib",),
    "include_dirs": ("include",),
    "pconfig_dirs": ("lib/pkgconfig", "share/pkgconfig"),
}
# The directory of the Python that `interpreter = true` bundles. Only the package's own programs use
# it. It is neither linked nor offered to other packages.
INTERPRETER_DIR = "python/bin"


def build_metadata(session: Session, tree: Path) -> Metadata:
    """Build the metadata for the package in `tree`.

    The manifest and the relocatability of the package are not set here, because they depend on the
    contents of the files.
    """
    plan = session.plan
    resolved = session.dependencies
    prefix = str(session.root.package(session.ident))
    dirs = {name: resolve_directories(session, tree, name) for name in DEFAULT_DIRS}
    absolute_dirs = {
        name: tuple(f"{prefix}/{entry}" if entry != "." else prefix for entry in entries)
        for name, entries in dirs.items()
    }
    includes = " ".join(f"-I{entry}" for entry in absolute_dirs["include_dirs"])
    default_text = read_default_config(session, tree)
    config = loads(default_text, thing=f"default.toml of {session.ident}") if default_text else {}
    # `in_place()` expands the placeholder for the installation prefix.
    own_variables = {name: in_place(value, prefix) for name, value in plan.environment.items()}
    # These values are added to the inherited value of a variable instead of replacing it.
    pushed_variables = {
        name: in_place(value, prefix) for name, value in plan.environment_push.items()
    }
    inherited = [package.metadata.runtime_environment for package in resolved.run]
    if any(_has_conda_python(package.path) for package in resolved.run) and not any(
        table.keys() & {"PYTHONNOUSERSITE", "PYTHONUSERBASE"}
        for table in (*inherited, own_variables)
    ):
        own_variables["PYTHONNOUSERSITE"] = "1"  # ~/.local would override the lock.
    # `tdeps` are the transitive runtime dependencies.
    tdeps = merge_tdeps((package.ident, package.metadata.tdeps) for package in resolved.run)
    service = plan.service
    if service is None and "run" in session.plan_files.hooks:
        service = Service()  # A run hook alone makes the package a service.
    shutdown_timeout_s = None
    if service and service.stop_timeout_s is not None:
        shutdown_timeout_s = float(service.stop_timeout_s)
    image = session.image.settings if session.image else None
    stop_signal = service.stop_signal if service else None
    return Metadata(
        ident=session.ident,
        target=session.target,
        deps=tuple(package.ident for package in resolved.run),
        tdeps=tdeps,
        build_deps=tuple(package.ident for package in resolved.build),
        build_tdeps=merge_tdeps(
            (package.ident, package.metadata.tdeps) for package in resolved.build
        ),
        path=absolute_dirs["bin_dirs"],
        runtime_path=_build_runtime_path(session, prefix, absolute_dirs["bin_dirs"], tdeps),
        ld_run_path=absolute_dirs["lib_dirs"],
        pkg_config_path=absolute_dirs["pconfig_dirs"],
        interpreters=tuple(f"{prefix}/{entry}" for entry in plan.interpreters),
        cflags=includes,
        cppflags=includes,
        cxxflags=includes,
        ldflags=" ".join(f"-L{entry}" for entry in absolute_dirs["lib_dirs"]),
        runtime_environment=merge_environments(
            inherited, own_variables, pushed_variables, session.hab_env_settings
        ),
        runtime_environment_provenance=trace_variable_origins(
            session, own_variables | pushed_variables
        ),
        buildtime_environment=_merge_build_environments(session),
        exports=plan.exports,
        exposes=tuple(resolve_exposed_port(plan, config, name) for name in plan.exposes),
        binds=plan.binds,
        binds_optional=plan.binds_optional,
        svc_user=service.user if service else None,
        svc_group=service.group if service else None,
        shutdown_signal=SIGNAL_MARKER if image else stop_signal,
        shutdown_timeout_s=shutdown_timeout_s,
        default_config=default_text or "",
        schema=session.plan_files.schema,
        service=render_service_toml(connect_probes(plan, service), image) if service else None,
        bundle=dumps({"service": plan.bundle}) if plan.bundle else None,
        build_root=None if session.root.path == DEFAULT_ROOT else str(session.root.path),
        strict_templates=not session.plan_location.is_shell,
        stead_only=session.plan_files.stead_only,
        is_service=service is not None,
    )


def _has_conda_python(directory: Path) -> bool:
    return (directory / "CONDA_PACKAGES").exists() and (directory / "bin/python").exists()


def _build_runtime_path(
    session: Session, prefix: str, bin_dirs: Sequence[str], tdeps: Sequence[Ident]
) -> tuple[str, ...]:
    """Return the directories on PATH at run time: the package's own, then its dependencies'."""
    resolved = session.dependencies
    by_ident = {package.ident: package for package in resolved.run_closure}
    interpreter_dirs = (
        f"{prefix}/{INTERPRETER_DIR}" for lock in session.plan.locks if lock.interpreter
    )
    return runtime_path(
        (*bin_dirs, *interpreter_dirs),
        (package.metadata for package in resolved.run),
        (by_ident[ident].metadata for ident in tdeps),
    )


def _merge_build_environments(session: Session) -> dict[str, str]:
    """Return the variables that the build dependencies set. The plan adds none of its own."""
    inherited = [package.metadata.runtime_environment for package in session.dependencies.build]
    return merge_environments(inherited, own={}, push={}, settings=session.hab_env_settings)


def with_manifest(
    session: Session, meta: Metadata, *, c_library: str, cxx_library: str
) -> Metadata:
    """Return the metadata with its manifest added.

    `c_library` and `cxx_library` are the versions of glibc and libstdc++ that hosts must have.
    """
    text = render_manifest(
        session.plan,
        meta,
        environ=session.step_environment(),
        source=session.plan_text,
        c_library=c_library,
        cxx_library=cxx_library,
    )
    return replace(meta, manifest=text)


def resolve_directories(session: Session, tree: Path, name: str) -> tuple[str, ...]:
    """Return the directories for a setting such as `bin_dirs`, or the defaults that exist."""
    configured: Sequence[str] | None = getattr(session.plan, name)
    if configured is None:
        return tuple(entry for entry in DEFAULT_DIRS[name] if (tree / entry).is_dir())
    for entry in configured:
        if not session.plan_location.is_shell and not (tree / entry).is_dir():
            raise BuildError(
                f"package {session.ident}",
                f"{name} contains {entry!r}, but the steps did not create this directory",
                next=f"see {tree}",
            )
    return tuple(configured)


def read_default_config(session: Session, tree: Path) -> str | None:
    """Return the text of default.toml from the package tree or else from the plan.

    The file in the tree takes precedence for a plan.sh, which may have edited it.
    """
    installed_file = tree / "default.toml"
    if installed_file.is_file() and (
        session.plan_location.is_shell or session.plan_files.default_toml is None
    ):
        with translate_os_errors(installed_file):
            data = installed_file.read_bytes()
        return decode_text(data, subject=f"default.toml generated by the build of {session.ident}")
    return session.plan_files.default_toml


def resolve_exposed_port(plan: Plan, config: Mapping[str, object], name: str) -> int:
    key = plan.exports[name]
    value = get_dotted_key(config, key)
    # An invalid value must come from a build step, because builder.plan.checks has already
    # validated the plan's own default.toml.
    if not is_port(value):
        raise BuildError(
            f"package {plan.name}",
            f"{key} is exposed as {name}, so it must be a port (1 to 65535), not {value!r}",
        )
    return int(value)


def trace_variable_origins(
    session: Session, own_variables: Mapping[str, str]
) -> dict[str, tuple[str, ...]]:
    """Map each runtime environment variable to the packages that set it."""
    idents_by_variable: dict[str, list[str]] = {}
    for package in session.dependencies.run:
        for name in package.metadata.runtime_environment:
            idents_by_variable.setdefault(name, []).append(str(package.ident))
    for name in own_variables:
        idents_by_variable.setdefault(name, []).append(str(session.ident))
    return {name: tuple(idents) for name, idents in idents_by_variable.items()}


def render_service_toml(service: Service, image: ImageSettings | None = None) -> str | None:
    """Return the text of service.toml, or None if it would be empty."""
    tables: dict[str, object] = {
        name: True
        for name in ("new_privileges", "private_tmp", "overlap", "routes")
        if getattr(service, name)
    }
    if service.overlap is False:
        tables["overlap"] = False
    tables |= {
        key: list(setting)
        for key, setting in (
            ("data", service.data),
            ("listen", service.listen),
            ("readable_paths", service.readable_paths),
            ("writable_paths", service.writable_paths),
        )
        if setting
    }
    tables |= {
        key: dict(setting)
        for key, setting in (
            ("limits", service.limits),
            ("logs", service.logs),
            ("drain", service.drain),
            ("timeouts", service.timeouts),
        )
        if setting
    }
    connections = list_all_connections(service)
    if connections or service.connections is not None or (image and image.hosts):
        # `stead set` reads these names. The hooks contain the values.
        shared = service.connections or {}
        others = sorted(dict(connections).keys() - shared.keys())
        tables["connections"] = {"shared": list(shared), "processes": others}
    if service.assets:
        tables["assets"] = service.assets
    if service.static:
        tables["static"] = service.static
    for key, probe in (("ready", service.ready), ("health", service.health)):
        if probe is not None:
            tables[key] = build_probe_table(probe)
    if service.processes:
        tables["process"] = {
            name: build_process_table(process) for name, process in service.processes.items()
        }
    if image is not None:
        tables["image"] = msgspec.json.decode(msgspec.json.encode(image))
    return dumps(tables) if tables else None


def build_process_table(process: Process) -> dict[str, object]:
    """Return the service.toml table for a process. Its command is stored as a hook instead."""
    probes = {
        key: build_probe_table(probe)
        for key, probe in (("ready", process.ready), ("health", process.health))
        if probe is not None
    }
    table = {
        "instances": process.instances,
        **process.schedule,
        "timeout_s": process.timeout_s,
        "stop_signal": process.stop_signal,
        "stop_timeout_s": process.stop_timeout_s,
        "limits": process.limits or None,
        **probes,
    }
    return {key: value for key, value in table.items() if value is not None}


def build_probe_table(probe: Probe) -> dict[str, object]:
    numbers = {  # COUNTS names the settings that must be integers.
        name: int(value) if name in COUNTS else value for name, value in probe.numbers.items()
    }
    stored_target = PROBES[probe.kind].value(probe.target)  # The URL, port or command to probe.
    return {probe.kind.value: stored_target, **numbers}


# The MANIFEST metafile describes the package in Markdown. Its sections, fields and placeholders
# match Habitat's, because Habitat's depot displays the file. Passwords and tokens are removed from
# URLs.


def render_manifest(
    plan: Plan,
    meta: Metadata,
    *,
    environ: Mapping[str, str],
    source: str,
    c_library: str = "",
    cxx_library: str = "",
) -> str:
    """Render the MANIFEST metafile.

    The compiler flags are read from `environ`, the environment of the build steps. `source` is the
    text of the plan, which is appended at the end. `c_library` and `cxx_library` are the versions
    of glibc and libstdc++ that hosts must have.
    """
    language = "toml" if source.lstrip().startswith("[") or "\n[package]" in source else "bash"
    pins = [entry.pins[0] for entry in plan.sources]
    checksums = [pin.sha256 for pin in pins if pin.sha256]
    fence = "```" if "```" not in source else "````"
    # Labels and placeholders are a file format that other modules parse. Do not reword them.
    lines = [
        f"# {meta.ident.origin} / {meta.ident.name}",
        plan.description.strip() or "No description provided",
        "",
        f"* __Maintainer__: {plan.maintainer or 'No maintainer provided'}",
        f"* __Version__: {meta.ident.version}",
        f"* __Release__: {meta.ident.release}",
        f"* __Target__: {meta.target}",
        f"* __Upstream URL__: {plan.upstream_url or 'No upstream URL provided'}",
        f"* __License__: {' '.join(plan.license) or 'No license provided'}",
        f"* __Source__: {' '.join(pin.locator for pin in pins) or 'No source provided'}",
        f"* __SHA__: {format_code_list(checksums) or 'No SHA provided'}",
        f"* __Path__: `{meta.prefix}`",
        f"* __Build Dependencies__: {format_code_list(meta.build_deps) or 'No build dependencies'}",
        f"* __Dependencies__: {format_code_list(meta.deps) or 'No runtime dependencies'}",
        f"* __Interpreters__: {format_code_list(plan.interpreters) or 'No interpreters'}",
    ]
    if c_library:
        lines.append(MANIFEST_LINE.format(c_library))
    if cxx_library:
        lines.append(CXX_MANIFEST_LINE.format(cxx_library))
    lines += [
        "",
        "# Plan",
        "",
        "## Build Flags",
        "",
        "```bash",
        *(
            f"{name}: {environ[name]}"
            for name in ("CFLAGS", "CPPFLAGS", "CXXFLAGS", "LDFLAGS", "LD_RUN_PATH")
        ),
        "```",
        "",
        "## Plan Source",
        "",
        f"{fence}{language}",
        source.rstrip("\n"),
        fence,
    ]
    return without_credentials("\n".join(lines) + "\n")


def format_code_list(items: Sequence[object]) -> str:
    """Format items as Markdown code spans that are separated by spaces."""
    return " ".join(f"`{item}`" for item in items)
