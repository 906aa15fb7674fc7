"""Run the install and uninstall hooks of packages.

The install hook runs after every installation until it has succeeded once. The uninstall hook runs
before the last release of a package is removed. The exit codes are stored in the package's
directory, in INSTALL_HOOK_STATUS and UNINSTALL_HOOK_STATUS.

The files in `config_install/` are rendered before the hook runs. Templates can use only `pkg` and
`cfg`. In `cfg`, the user's configuration file overrides the environment, which overrides the
package's defaults.

A hook runs in its own process group, without standard input, and as the service's user if possible.
Its logged output is capped, and it has a timeout that the package can set. The whole process group
is killed afterwards. Other users cannot read the logs, because the output may contain passwords.

See steadlib/linux/account.py for the choice of user, install.py for the installation order, and
hart/installed/garbage.py for which packages are removed.
"""

from __future__ import annotations

import math
import os
import signal
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from typing import IO, Final

from msgspec import Struct

from hart.config.layers import host_layers, layered
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree, install_hooks_due
from hart.runtime.file_ownership import belongs_to_service_user, change_owner, find_foreign_user
from hart.runtime.hook_timeouts import parse_timeouts, resolve_timeout_s
from hart.runtime.package_view import PackageView, build_pkg_context
from hart.runtime.service_dir import make_directories, write_rendered_files
from hart.template.engine import compile_template
from hart.toml import loads
from steadlib.errors import ConfigError, FormatError, LimitError, ServiceError, SteadError
from steadlib.files import translate_os_errors, write_atomic
from steadlib.limits import MIB
from steadlib.linux.account import Account, clean_environment
from steadlib.linux.child_process import LimitedSink, wait_for_child
from steadlib.linux.leftover_processes import Program
from steadlib.linux.service_user import (
    create_service_user,
    derive_user_name,
    resolve_service_account,
)
from steadlib.text import decode_text

# The maximum size of a hook or configuration template before rendering.
HOOK_SOURCE_MAX: Final = 1 * MIB
# The maximum output to log per stream. Anything beyond it is counted and discarded.
INSTALL_HOOK_OUTPUT_MAX: Final = 1 * MIB
# Hooks inherit the proxy settings because they may download files.
PROXY_VARIABLES = frozenset({"HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"})


class HookRun(Struct, frozen=True, kw_only=True):
    """The result of running a hook.

    `code` is the exit code, the negated number of the signal that killed the hook, or None if the
    hook timed out. `dropped` is the number of output bytes that exceeded the log limit.
    """

    code: int | None
    stdout: Path
    stderr: Path
    dropped: int


def run_pending_hooks(
    package: InstalledPackage,
    tree: InstalledTree,
    *,
    environ: Mapping[str, str],
    switch_user: bool,
    timeout_s: float | None = None,
) -> list[Ident]:
    """Run the pending install hooks of a package and its dependencies, dependencies first.

    Block until they finish, and return the idents of the packages whose hooks ran.
    """
    completed = []
    for installed in reversed(tree.closure(package)):
        if install_hooks_due(installed):
            run_install_hook(
                installed, tree, environ=environ, switch_user=switch_user, timeout_s=timeout_s
            )
            completed.append(installed.ident)
    return completed


def run_install_hook(
    package: InstalledPackage,
    tree: InstalledTree,
    *,
    environ: Mapping[str, str],
    switch_user: bool,
    timeout_s: float | None = None,
) -> HookRun:
    """Render and run the install hook, wait for it to finish and record its exit status.

    If `switch_user` is true, the hook runs as the package's user. `timeout_s` defaults to the
    package's setting, or to 600 seconds if there is none. A value of 0 disables the timeout.

    Raise ServiceError if the hook fails, and ConfigError or TemplateError if it cannot be rendered.
    """
    effective_timeout_s = _resolve_timeout("install", package, timeout_s)
    run = _run_hook(
        "install",
        package,
        tree,
        environ=environ,
        switch_user=switch_user,
        effective_timeout_s=effective_timeout_s,
    )
    if run.code != 0:
        retry_note = "the package is installed, and the hook will run again on the next install"
        advice = (
            f"{_suggest_longer_timeout(run, 'install')}see {run.stderr} and {run.stdout}; "
            f"{retry_note}"
        )
        raise ServiceError(
            f"install hook of {package.ident}",
            _describe_failure(run, effective_timeout_s),
            next=advice,
            code=run.code,
        )
    return run


def run_uninstall_hook(
    package: InstalledPackage,
    tree: InstalledTree,
    *,
    environ: Mapping[str, str],
    switch_user: bool,
    timeout_s: float | None = None,
) -> HookRun | None:
    """Run a package's uninstall hook, or return None if the package has none.

    Call this before removing the files. If it raises ServiceError, the package must stay installed,
    because its files are needed to undo the effects of the install hook.
    """
    if not (package.path / "hooks/uninstall").is_file():
        return None
    subject = f"uninstall hook of {package.ident}"
    skip_advice = "skip the hook with --ignore-uninstall-hook"
    effective_timeout_s = _resolve_timeout("uninstall", package, timeout_s)
    try:
        run = _run_hook(
            "uninstall",
            package,
            tree,
            environ=environ,
            switch_user=switch_user,
            effective_timeout_s=effective_timeout_s,
        )
    except SteadError as error:
        raise ServiceError(
            subject, f"cannot be run: {error.describe()}", next=error.next or skip_advice
        ) from error
    if run.code != 0:
        cause = f"{_describe_failure(run, effective_timeout_s)}, so the package was not removed"
        advice = (
            f"{_suggest_longer_timeout(run, 'uninstall')}see {run.stderr} and {run.stdout}; "
            f"try again, or {skip_advice}"
        )
        raise ServiceError(subject, cause, next=advice, code=run.code)
    return run


def _resolve_timeout(
    hook: str, package: InstalledPackage, override_s: float | None
) -> float | None:
    """Return a hook's timeout in seconds, or None if there is no limit.

    The caller's value overrides the package's service.toml, which overrides the default.
    """
    if override_s is not None:
        return override_s or None
    file_description = f"service.toml of {package.ident}"
    settings = (
        loads(package.metadata.service, thing=file_description) if package.metadata.service else {}
    )
    return resolve_timeout_s(
        hook, parse_timeouts(settings.get("timeouts", {}), subject=file_description)
    )


def _run_hook(
    hook: str,
    package: InstalledPackage,
    tree: InstalledTree,
    *,
    environ: Mapping[str, str],
    switch_user: bool,
    effective_timeout_s: float | None,
) -> HookRun:
    """Render a hook and its configuration files, run the hook and record its exit status."""
    root = tree.root
    metadata = package.metadata
    name = metadata.ident.name
    cfg, _ = layered(
        host_layers(metadata.ident, metadata.default_config, name, environ, root.user_config(name))
    )
    service_dir = root.service(name)
    # Files from another host belong to no running process, and the hook could not use them.
    foreign_user = find_foreign_user(service_dir) if switch_user else ""
    was_isolated = foreign_user == derive_user_name(name)
    if was_isolated:
        create_service_user(service_dir)
    account = resolve_service_account(
        service_dir,
        metadata.svc_user,
        metadata.svc_group,
        isolate=was_isolated or belongs_to_service_user(service_dir),
        can_switch=switch_user,
    )
    inherited = clean_environment(environ, account, extra_names=PROXY_VARIABLES)
    environment = tree.environment(package, inherited)
    # Templates see only the variables that the package adds or changes.
    package_env = {key: value for key, value in environment.items() if inherited.get(key) != value}
    view = PackageView(
        metadata=metadata,
        path=package.path,
        svc_path=service_dir,
        user=account.user,
        group=account.group,
        env=package_env,
    )
    context = {"pkg": build_pkg_context(view), "cfg": cfg}
    make_directories(
        service_dir, account, packages=[installed.path for installed in tree.closure(package)]
    )
    if foreign_user:
        change_owner(service_dir, account)
    write_rendered_files(
        service_dir,
        _render_files(hook, package.path, context, strict=metadata.strict_templates),
        account,
        previous_paths=(),  # There are no previously rendered files to remove.
    )
    run = _run_rendered_hook(hook, service_dir, environment, account, effective_timeout_s)
    # A timeout is recorded as the status that a shell reports for a process killed by SIGKILL.
    status = run.code if run.code is not None else 128 + signal.SIGKILL
    write_atomic(package.path / f"{hook.upper()}_HOOK_STATUS", b"%d\n" % status)
    return run


def _suggest_longer_timeout(run: HookRun, hook: str) -> str:
    """Return advice on raising the limit if the hook timed out, or else an empty string."""
    if run.code is not None:
        return ""
    return (
        f"increase the timeout in the plan: `[service.timeouts] {hook} = SECONDS` (0 disables it); "
    )


def _describe_failure(run: HookRun, effective_timeout_s: float | None) -> str:
    if run.code is None:
        return f"timed out after {effective_timeout_s:g} s and was killed"
    if run.code < 0:
        return f"was killed by {signal.Signals(-run.code).name}"
    return f"failed with exit code {run.code}"


def _render_files(
    hook: str, package: Path, context: Mapping[str, object], *, strict: bool
) -> dict[str, bytes]:
    """Render the hook and every file under config_install, skipping symbolic links.

    Return the contents, keyed by path relative to the service's directory.
    """
    hook_path = f"hooks/{hook}"
    config_dir = package / "config_install"
    texts = {
        str(path.relative_to(config_dir)): _read_template(path)
        for path in sorted(config_dir.rglob("*"))
        if path.is_file() and not path.is_symlink()
    }
    hook_file = package / hook_path
    templates = {
        hook_path: compile_template(
            _read_template(hook_file), name=str(hook_file), strict=strict, hook=True
        )
    }
    for name, text in texts.items():
        templates[f"config_install/{name}"] = compile_template(
            text, name=str(config_dir / name), strict=strict, find_partial=texts.get
        )
    return {path: template.render(context).encode() for path, template in templates.items()}


def _read_template(source: Path) -> str:
    with translate_os_errors(source), source.open("rb") as file:
        raw = file.read(HOOK_SOURCE_MAX + 1)
    if len(raw) > HOOK_SOURCE_MAX:
        raise LimitError(str(source), f"is larger than {HOOK_SOURCE_MAX} bytes")
    try:
        return decode_text(raw, subject=str(source))
    except FormatError as error:
        advice = error.next or "install binary files as package content instead of templates"
        raise ConfigError(error.thing, error.cause, next=advice) from error


def _run_rendered_hook(
    hook: str,
    service_dir: Path,
    environment: Mapping[str, str],
    account: Account,
    effective_timeout_s: float | None,
) -> HookRun:
    """Run a rendered hook until it exits or times out."""
    logs = {name: service_dir / "logs" / f"{hook}.{name}.log" for name in ("stdout", "stderr")}
    try:
        process = subprocess.Popen(
            [str(service_dir / "hooks" / hook)],
            cwd=service_dir,
            env=dict(environment),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
            # Override the operator's umask so that the service can read the files that the hook
            # creates.
            umask=0o022,
            **account.get_popen_arguments(),
        )
    except OSError as error:
        raise ServiceError(
            f"{hook} hook {service_dir / 'hooks' / hook}",
            f"cannot be started: {error.strerror}",
            next="check the hook's shebang line (`#!`) and that the interpreter is installed",
        ) from error
    assert process.stdout is not None
    assert process.stderr is not None
    with _open_log(logs["stdout"]) as stdout, _open_log(logs["stderr"]) as stderr:
        writers = {
            process.stdout: LimitedSink(stdout, INSTALL_HOOK_OUTPUT_MAX),
            process.stderr: LimitedSink(stderr, INSTALL_HOOK_OUTPUT_MAX),
        }
        result = wait_for_child(
            process,
            writers,
            math.inf if effective_timeout_s is None else time.monotonic() + effective_timeout_s,
            grace_period_s=0,  # There is no grace period between SIGTERM and SIGKILL.
            program_kind=Program.HOOK,
        )
    dropped = sum(writer.dropped for writer in writers.values())
    return HookRun(
        code=None if result.timed_out else result.code,
        stdout=logs["stdout"],
        stderr=logs["stderr"],
        dropped=dropped,
    )


def _open_log(path: Path) -> IO[bytes]:
    """Create or truncate a log file, and make it unreadable to other users."""
    with translate_os_errors(path):
        fd = os.open(
            path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW | os.O_CLOEXEC, 0o640
        )
        os.fchmod(fd, 0o640)
    return os.fdopen(fd, "wb")
