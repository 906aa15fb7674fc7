"""Perform one trial run of a built package's service.

A trial run starts the service once to observe its ports, its responses and the files it writes.
The service runs in the build sandbox, without network access and with its own data directory.
Unless the caller asks for the build machine's software, the sandbox has only the base system.
"""

from __future__ import annotations

import json
import os
import posixpath
import stat
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from builder.build_state import Session
from builder.detect.trial_run.core.conclusions import (
    CACHE_PATH,
    COMMON_HEALTH_PATHS,
    NONEXISTENT_PATH,
    Facts,
)
from builder.detect.trial_run.inside import SQLITE_MAGIC, SecondTask, Task
from builder.detect.trial_run.layer import Layer, create_layer
from builder.execution import process
from builder.execution.builddir import remove
from builder.execution.environment import HOST_PATH, SERVICE_DIRECTORIES
from builder.execution.sandbox.bubblewrap import Identity, build_bwrap_arguments
from builder.execution.sandbox.build_sandbox import BUNDLED_ETC_DIR, is_reachable_by_root
from builder.execution.sandbox.host import read_host
from builder.execution.sandbox.launch import Sandbox
from builder.execution.sandbox.meter import Meter
from builder.execution.sandbox.usage import ExceededError
from builder.execution.sandbox.view import (
    SYSTEM_DIRS,
    Access,
    Host,
    MountRequest,
    compute_mounts,
    is_mask,
    is_under,
)
from builder.outputs.metadata import build_metadata
from builder.plan.render import build_example_context
from builder.runtimes.shared_libraries.base_system import (
    BASE_LIBRARIES,
    BASE_PROGRAMS,
    LOADERS,
    PROGRAM_DIRS,
)
from builder.runtimes.shared_libraries.installed_view import InstalledView
from builder.runtimes.shared_libraries.loader import load
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.package_view import PackageView, build_pkg_context
from hart.template.engine import compile_template
from steadlib.files import make_dirs, translate_os_errors

INSIDE_SCRIPT: Final = Path(__file__).with_name("inside.py")
VISITOR_SCRIPT: Final = Path(__file__).with_name("visitor.py")
TASK_DIR: Final = "/observe"  # The sandbox directory that holds the task and result files.
# The sandbox directory that shows only the files written to the package.
CHANGES_DIR: Final = "/changes"
ENV: Final = "/usr/bin/env"
TMP: Final = "/tmp"  # noqa: S108  a path inside the sandbox
# This is only reached on a heavily loaded machine. Normally, inside.py exits sooner.
DEADLINE_S: Final = 600.0
# The timeout for the init hook, which may be waiting for another service.
INIT_TIMEOUT_S: Final = 30.0
SETTLE_DELAY_S: Final = 0.7
CRAWL_DURATION_S: Final = 8.0
# The script that observes the service needs the machine's Python, so the system directories are
# mounted below this path, where the service does not look for anything.
OBSERVER_ROOT: Final = "/.observer"
# Locales, time zones and CA certificates.
DATA_DIRS: Final = (
    "/usr/lib/locale", "/usr/share/zoneinfo", "/usr/lib/ssl", "/usr/share/ca-certificates",
    "/usr/share/pki",
)  # fmt: skip
ETC_PREFIXES: Final = ("ld.so.cache", "os-release", "ssl/", "pki/", "ca-cert", "crypto-policies")


class SecondInstanceSettings(Struct, frozen=True, kw_only=True):
    """The settings for a second instance, which starts if the first listens on `first_port`."""

    first_port: int
    port: int
    config: Mapping[str, object]
    environ: Mapping[str, str]
    option: str


def run_trial(
    session: Session,
    package_dir_on_host: Path,
    config: Mapping[str, object],
    *,
    listen_timeout_s: float,
    asked: Sequence[str],
    environ: Mapping[str, str],
    option: str,
    uses_host_software: bool,
    second: SecondInstanceSettings | None = None,
) -> Facts:
    """Run the `init` and `run` hooks with the given configuration and report their behavior.

    `package_dir_on_host` is the directory of the built package. `asked` lists additional URL paths
    to probe. `option` is appended to the run command.
    """
    work_dir = session.directory.path / "observe"
    create_work_dir(work_dir)
    layer = create_layer(package_dir_on_host, work_dir / "layer")
    service_dir = session.root.service(session.plan.name)
    commands = write_hooks(session, package_dir_on_host, config, work_dir / "task", option)
    data_dirs = [
        f"{service_dir}/data",
        CHANGES_DIR if layer.upper_dir is not None else str(session.root.package(session.ident)),
    ]
    paths = list(dict.fromkeys(("/", NONEXISTENT_PATH, *asked, *COMMON_HEALTH_PATHS)))
    task = Task(
        commands=commands,
        cwd=str(service_dir),
        paths=paths,
        data=data_dirs,
        caches=CACHE_PATH.pattern,
        second=prepare_second_task(session, package_dir_on_host, second, work_dir / "task")
        if second
        else None,
        prepares_s=INIT_TIMEOUT_S,
        listens_s=listen_timeout_s,
        settles_s=SETTLE_DELAY_S,
        visits_s=CRAWL_DURATION_S,
    )
    metadata = build_metadata(session, package_dir_on_host)
    base_view = (
        None if uses_host_software else InstalledView(session, package_dir_on_host, metadata)
    )
    host_path = session.options.environ.get("PATH") if uses_host_software else None
    environ = build_service_environment(session, package_dir_on_host, host_path) | dict(environ)
    if base_view is not None:
        restore_library_path(task, environ)
    with translate_os_errors(work_dir):
        (work_dir / "task/task.json").write_text(json.dumps(task), "utf-8")
        for script in (INSIDE_SCRIPT, VISITOR_SCRIPT):
            (work_dir / "task" / script.name).write_bytes(script.read_bytes())
    observations = run_inside_script(session, base_view, work_dir, layer, environ)
    observations = msgspec.structs.replace(
        observations,
        written=tuple(layer.list_changes()),
        temporary_databases=tuple(find_databases(work_dir / "tmp")),
    )
    remove(work_dir)
    return observations


def find_databases(tmp_dir: Path) -> Iterator[str]:
    """Yield the SQLite databases that the program has left in its /tmp, except for caches."""
    for path in sorted(tmp_dir.rglob("*")):
        name = f"{TMP}/{path.relative_to(tmp_dir)}"
        if path.is_symlink() or not path.is_file() or "cache" in name.lower():
            continue
        header = b""
        with suppress(OSError), path.open("rb") as stream:
            header = stream.read(len(SQLITE_MAGIC))
        if header == SQLITE_MAGIC:
            yield name


def create_work_dir(work_dir: Path) -> None:
    """Create the empty directories for a trial run, replacing those of an earlier run."""
    if work_dir.exists():
        remove(work_dir)
    service_dirs = (f"service/{directory}" for directory in SERVICE_DIRECTORIES)
    for name in ("layer", "task", "tmp", "pkgs", *service_dirs):
        make_dirs(work_dir / name)


def restore_library_path(task: Task, environ: Mapping[str, str]) -> None:
    """Make the task's commands use the service's LD_LIBRARY_PATH instead of the observer's."""
    value = environ.get("LD_LIBRARY_PATH")
    arguments = [f"LD_LIBRARY_PATH={value}"] if value else ["-u", "LD_LIBRARY_PATH"]
    second_commands = [task["second"]["command"]] if task["second"] else []
    for command in (*task["commands"], *second_commands):
        command[:0] = [ENV, *arguments]


def build_observer_command(base_view: InstalledView | None) -> list[str]:
    """Return the command that starts Stead's own Python in the sandbox."""
    python, prefix = os.path.realpath(sys.executable), os.path.realpath(sys.base_prefix)
    if base_view is None:
        return [python]
    root = OBSERVER_ROOT if is_under(prefix, SYSTEM_DIRS) else ""
    library_path = build_observer_library_path(base_view, f"{root}{prefix}")
    return [ENV, f"LD_LIBRARY_PATH={library_path}", f"{root}{python}"]


def run_inside_script(
    session: Session,
    base_view: InstalledView | None,
    work_dir: Path,
    layer: Layer,
    environ: Mapping[str, str],
) -> Facts:
    """Run inside.py in the sandbox, where it starts the service, and return its observations."""
    log = process.Log(session.directory.logs / "observe.log")
    meter = Meter(session.plan.build.limits, log, work_dir)  # This enforces the resource limits.
    limit_error = ""
    try:
        process.run(
            [
                *build_observer_command(base_view),
                "-I",
                f"{TASK_DIR}/{INSIDE_SCRIPT.name}",
                f"{TASK_DIR}/task.json",
                f"{TASK_DIR}/result.json",
            ],
            cwd=session.root.service(session.plan.name),
            environ=environ,
            log=meter,
            meter=meter,
            deadline_s=DEADLINE_S,
            holding=(session.directory.lock_fd,),
            sandbox=layer.wrap_sandbox(build_trial_sandbox(session, work_dir, layer, base_view)),
        )
    except ExceededError as error:
        limit_error = f"Error: the program {error.cause}"
    finally:
        meter.close()
        log.close()
    try:
        return msgspec.convert(
            json.loads((work_dir / "task/result.json").read_bytes()), Facts, str_keys=True
        )
    except OSError, ValueError:
        # The script ended without a result. Report this as a failure of the program.
        return Facts(exit_code=-1, output=limit_error or "\n".join(process.tail(log.path)))


def prepare_second_task(
    session: Session, package_dir_on_host: Path, second: SecondInstanceSettings, task_dir: Path
) -> SecondTask:
    """Return the task that inside.py needs to start the second instance."""
    make_dirs(task_dir / "second")
    commands = write_hooks(
        session, package_dir_on_host, second.config, task_dir / "second", second.option
    )
    (run_hook,) = commands[-1]
    return {
        "command": [run_hook.replace(TASK_DIR, f"{TASK_DIR}/second")],
        "environ": dict(second.environ),
        "log": f"{TASK_DIR}/second/output",
        "first_port": second.first_port,
        "port": second.port,
    }


def write_hooks(
    session: Session,
    package_dir_on_host: Path,
    config: Mapping[str, object],
    task_dir: Path,
    option: str,
) -> list[list[str]]:
    """Write the rendered hooks to the task directory and return the commands that run them."""
    context = {
        **build_example_context(session.plan),
        "cfg": config,
        "pkg": build_pkg_context(build_package_view(session, package_dir_on_host)),
    }
    # Configure each backing service, such as a database, with its standard port. Nothing listens
    # there, so the port in a connection error identifies the service that the program needs.
    for name in context["bind"].keys() & BACKING_SERVICES.keys():
        context["bind"][name]["first"]["cfg"]["port"] = BACKING_SERVICES[name].port
    commands = []
    for name in ("init", "run"):
        if (text := session.plan_files.hooks.get(name)) is not None:
            hook = compile_template(
                text.decode(), name=f"hooks/{name}", strict=False, hook=True
            ).render(context)
            if option and name == "run":
                hook = f"{hook.rstrip()} {option}\n"
            with translate_os_errors(task_dir):
                (task_dir / name).write_text(hook, "utf-8")
                (task_dir / name).chmod(
                    stat.S_IRWXU | stat.S_IRGRP | stat.S_IXGRP | stat.S_IROTH | stat.S_IXOTH
                )
            commands.append([f"{TASK_DIR}/{name}"])
    return commands


def build_package_view(session: Session, package_dir_on_host: Path) -> PackageView:
    """Describe the package as it would appear after installation."""
    package = build_metadata(session, package_dir_on_host)
    root = session.root
    service = root.service(session.plan.name)
    return PackageView(
        metadata=package,
        path=root.package(session.ident),
        svc_path=service,
        user="hab",
        group="hab",
        env=package.runtime_environment,
    )


def build_service_environment(
    session: Session, package_dir_on_host: Path, host_path: str | None
) -> dict[str, str]:
    """Return the environment that a supervisor would pass to the service."""
    package = build_metadata(session, package_dir_on_host)
    path = ":".join([*package.runtime_path, host_path or HOST_PATH])
    return {
        **package.runtime_environment,
        "PATH": path,
        "HOME": TMP,
        "USER": "hab",
        "LOGNAME": "hab",
        "SHELL": "/bin/sh",
        "LANG": "C.UTF-8",
    }


def build_trial_sandbox(
    session: Session, work_dir: Path, layer: Layer, base_view: InstalledView | None
) -> Sandbox:
    """Build the sandbox for a trial run.

    It contains the runtime dependencies, the package and its service directory. With `base_view`,
    it also has the base system, and otherwise all of the host's programs.
    """
    assert session.sandbox is not None
    root = session.root
    host = read_host(session.options.environ.get("PATH") or HOST_PATH)
    writable_paths = {
        str(root.pkgs): work_dir / "pkgs",
        str(root.package(session.ident)): layer.visible_dir,
        str(root.service(session.plan.name)): work_dir / "service",
        TASK_DIR: work_dir / "task",
        TMP: work_dir / "tmp",
        f"/var{TMP}": work_dir / "tmp",
    }
    if layer.upper_dir is not None:
        writable_paths[CHANGES_DIR] = layer.upper_dir
    readonly_paths = {
        str(package_dir): package_dir
        for dependency in session.dependencies.run_closure
        if (package_dir := root.package(dependency.ident)).is_dir()
    }
    python = os.path.realpath(sys.base_prefix)
    if not is_under(python, SYSTEM_DIRS):
        readonly_paths.setdefault(python, Path(python))
    if base_view is not None:
        base_mounts = list_base_mounts(host, base_view)
        readonly_paths |= {path: Path(source) for path, source in base_mounts.items()}
        host = reduce_host(host)
    request = MountRequest(
        writable={mount_point: str(path) for mount_point, path in writable_paths.items()},
        read={mount_point: str(path) for mount_point, path in readonly_paths.items()},
        hidden={
            mount.target: mount.access is Access.EMPTY
            for mount in filter(is_mask, session.sandbox.mounts)
        },
        network=False,
        etc_dir=str(BUNDLED_ETC_DIR),
    )
    mounts = tuple(compute_mounts(host, request))
    is_root = os.geteuid() == 0
    sources = {
        Path(mount.source) for mount in mounts if mount.access not in (Access.LINK, Access.EMPTY)
    }
    can_use_dedicated_user = not is_root or all(map(is_reachable_by_root, sources))
    identity = Identity(
        uses_dedicated_user=can_use_dedicated_user, caller_is_root=is_root, strict=True
    )
    return Sandbox(
        program=session.sandbox.program,
        mounts=mounts,
        arguments=tuple(build_bwrap_arguments(mounts, identity, network=False)),
        network=False,
        on_network_attempt=lambda: None,
    )


def reduce_host(host: Host) -> Host:
    """Return a host without programs and libraries. Symlinks such as /bin remain."""
    return replace(
        host,
        system_dirs={path: target for path, target in host.system_dirs.items() if target},
        etc_entries=[name for name in host.etc_entries if name.startswith(ETC_PREFIXES)],
        program_dirs=(),
    )


def list_base_mounts(host: Host, view: InstalledView) -> dict[str, str]:
    """Map the sandbox paths of the base system and the observer's files to their sources."""
    mounts = {f"{OBSERVER_ROOT}{path}": os.path.realpath(path) for path in host.system_dirs}
    for path in _iter_base_paths(view):
        directory, name = posixpath.split(path)
        mounts[f"{view.resolve(directory)}/{name}"] = view.resolve(path)
    return {path: source for path, source in mounts.items() if posixpath.exists(source)}


def _iter_base_paths(view: InstalledView) -> Iterator[str]:
    yield from (*LOADERS, *DATA_DIRS)
    for name in BASE_LIBRARIES:
        for path in filter(view.read_binary, view.list_system_paths(name)):
            yield from (path, f"{posixpath.dirname(path)}/gconv")  # iconv(3) loads these modules.
    for program in (f"{directory}/{name}" for directory in PROGRAM_DIRS for name in BASE_PROGRAMS):
        yield program
        yield from (link.path for link in load(program, view) if link.path)


def build_observer_library_path(view: InstalledView, python_prefix: str) -> str:
    """Return the LD_LIBRARY_PATH with which the observer finds the machine's libraries."""
    directories = {posixpath.dirname(paths[0]) for paths in view.linker_cache.values()}
    return ":".join(
        [f"{python_prefix}/lib", *(f"{OBSERVER_ROOT}{path}" for path in sorted(directories))]
    )
