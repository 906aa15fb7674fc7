"""Build a plan.toml by preparing its sources, running its steps and packaging the result.

All shell steps get the same environment, start in the source directory and stop at the first error.
They run under `bash -e -u -o pipefail`, or `sh -e -u` if bash is not available.

The prefix is the directory in which the package will be installed, and `$destdir` is a staging
directory. The package consists of the files in `$destdir$prefix`, which steps also know as `$out`.
Installing files anywhere else is an error.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence
from dataclasses import fields
from pathlib import Path

from builder.build_state import Session
from builder.execution import process
from builder.execution.builddir import remove
from builder.execution.cross_compilation.core.advice import explain
from builder.execution.cross_compilation.host import explain_skipped_check
from builder.execution.host_tools.development_files import diagnose_missing_library
from builder.execution.sandbox.host import exists_on_host
from builder.execution.sandbox.isolation import NetworkNeededError
from builder.execution.sandbox.launch import Sandbox
from builder.execution.sandbox.meter import Meter
from builder.execution.sandbox.passed_variables import RedactingWriter
from builder.execution.sandbox.refusals import (
    PERMISSION_ERRORS,
    Refusal,
    find_hidden_path,
    find_refusal,
    tried_local_service,
)
from builder.execution.sandbox.usage import ExceededError
from builder.outputs.metadata import build_metadata
from builder.plan.marker import MARKER
from builder.runtimes.shared_libraries.conda_paths import needs_library_step, run_library_step
from builder.steps.assemble import BuiltArtifact, assemble, remove_secrets
from builder.steps.plan_sources import check_lfs_pointers, prepare_sources
from builder.steps.step_warnings import report_step_warnings
from hart.target import host_target
from steadlib.errors import BuildError
from steadlib.files import translate_os_errors
from steadlib.linux.child_process import ExitStatus


def run(session: Session) -> BuiltArtifact:
    """Run all steps and return the artifact.

    Empty steps are skipped. If the plan has no sources, so are fetch, verify and unpack.
    """
    session.report_start()
    with translate_os_errors(session.host_paths.out):
        # This saves the first step from spawning mkdir.
        session.host_paths.out.mkdir(parents=True, exist_ok=True)
    try:
        has_sources = session.plan.sources or session.plan.folders or session.plan.locks
        downloads = prepare_sources(session) if has_sources else []
        for step in fields(session.plan.steps):
            if (
                step.name == "check"
                and session.plan.steps.check.strip()
                and (skip_reason := explain_skipped_check(session.target))
            ):
                session.reporter.note(f"  check      {skip_reason}")
                continue
            run_shell(session, step.name, getattr(session.plan.steps, step.name))
            if step.name == "prepare":
                check_lfs_pointers(session, downloads)
        if needs_library_step(session):
            with session.step("libraries") as log:
                run_library_step(session, build_metadata(session, session.host_paths.out), log)
        if MARKER.match(session.plan_text):  # The plan was generated and has had no trial run yet.
            from builder.detect.trial_run.first_build import correct_plan_from_trial

            # A trial run of the application shows whether the plan needs corrections. The run must
            # see only the files that will be packaged.
            remove_secrets(session, session.host_paths.out)
            session = correct_plan_from_trial(session)
        with session.step("package") as log:
            check_stray_files(session)
            return assemble(session, session.host_paths.out, log.line)
    finally:
        # Remove any files that a step wrote to the real prefix, because they would make the package
        # appear to be installed.
        clear_prefix(session.host_paths.prefix)


def run_shell(session: Session, step: str, script: str) -> None:
    """Run one of the plan's shell steps, and raise BuildError if it fails."""
    if not script.strip():
        return
    steps_dir = session.directory.support_dir
    visible_steps_dir = session.step_support_dir  # The same directory, as the step sees it.
    with translate_os_errors(steps_dir):
        (steps_dir / f"{step}.sh").write_text(script if script.endswith("\n") else script + "\n")
        (steps_dir / "prelude.sh").write_text(
            f'{session.prepare_prelude()}[ -d "$out" ] || mkdir -p "$out"\n'
        )
    environ = session.step_environment()
    limits = session.plan.build.limits
    log = session.open_log(step)
    # The output passes through the meter, which enforces the resource limits, and then has its
    # secrets redacted before it reaches the log.
    redacting_writer = RedactingWriter(
        session.reporter.tee(log), {**session.secrets, **session.passed_variables}
    )
    meter = Meter(limits, redacting_writer, session.directory.work)
    session.reporter.begin(step)
    try:
        exit_status = process.run(
            [
                *get_shell_command(environ["PATH"]),
                str(visible_steps_dir / "prelude.sh"),
                str(visible_steps_dir / f"{step}.sh"),
            ],
            cwd=session.step_paths.src,
            environ=environ,
            has_own_tmpdir=True,
            log=meter,
            deadline_s=limits.time_s,
            meter=meter,
            holding=(session.directory.lock_fd,),
            sandbox=session.sandbox,
        )
    except NetworkNeededError:
        session.reporter.clear()
        raise
    except ExceededError as error:
        session.reporter.end(ok=False)
        raise build_limit_error(session, step, error, log.path) from None
    except BaseException:
        session.reporter.end(ok=False)
        raise
    finally:
        meter.close()
        redacting_writer.close()
        log.close()
    session.reporter.end(ok=exit_status.code == 0)
    if exit_status.timed_out:
        raise build_limit_error(
            session,
            step,
            ExceededError(f"ran for more than {limits.time_s:g} s", "time_s"),
            log.path,
        )
    if exit_status.code != 0:
        raise build_step_error(session, step, exit_status, log.path)
    report_step_warnings(log.path, session.host_paths.src, session.reporter)


def build_step_error(session: Session, step: str, exit_status: ExitStatus, log: Path) -> BuildError:
    """Print the end of a failed step's log and return a BuildError that explains the failure."""
    lines = process.tail(log)
    session.reporter.show_failed_log(lines, log)
    cause = exit_status.description
    advice = ""
    if session.sandbox is not None:
        if denial := describe_sandbox_denial(session.sandbox, session, lines):
            cause = f"{denial}, and {cause}"
            advice = (
                'read only files in the plan directory, and write only under "$src", "$out" or '
                '"$TMPDIR", or pass --no-sandbox; '
            )
        elif "network" in session.denied_access:
            cause = f"tried to use the network, and {cause}"
            advice = "declare the download as a [[source]], or set network = true under [build]; "
    has_gcc = any((tool.path / "bin/gcc").exists() for tool in session.dependencies.conda_tools)
    if not advice and (
        missing_library := diagnose_missing_library(lines, has_conda_compiler=has_gcc)
    ):
        cause, remedy = missing_library
        advice = f"{remedy}; "
    if session.target != host_target() and (
        cross_problem := explain(lines, session.target, has_compiler=session.has_compiler)
    ):
        cause, remedy = cross_problem
        advice = f"{remedy}; "
    return BuildError(
        f"step {step} of {session.ident.origin}/{session.ident.name}",
        cause,
        next=f"{advice}view the full log: less {log}",
        step=step,
        log=str(log),
        exit_code=exit_status.code,
        tail=lines,
    )


def describe_sandbox_denial(
    sandbox: Sandbox, session: Session, lines: Sequence[str], *, failed: bool = True
) -> str:
    """Describe what the sandbox denied to a step, or return "" if nothing was denied.

    Raise NetworkNeededError if the step failed to reach a server on this host and the plan has no
    `network` setting.
    """
    denial = find_refusal(lines, sandbox.mounts, exists_on_host)
    if failed and not denial and session.plan.build.network is None:
        if not sandbox.network and tried_local_service(lines):
            raise NetworkNeededError
        if path := find_hidden_path(session.steps_text, sandbox.mounts, exists_on_host):
            denial = Refusal(f"refers to {path}, which is not visible in the sandbox", path)
        elif os.geteuid() == 0 and any(
            phrase in line for line in lines for phrase in PERMISSION_ERRORS
        ):
            return "attempted an operation that requires root on the host"
    return denial.cause if denial else ""


def build_limit_error(session: Session, step: str, error: ExceededError, log: Path) -> BuildError:
    """Return the BuildError for a step that was stopped for exceeding a limit."""
    subject = f"step {step} of {session.ident.origin}/{session.ident.name}"
    key = f"{error.key} under [build.limits]"
    return BuildError(
        subject,
        f"{error.cause}, and was stopped",
        next=f"if the step needs more, increase {key}; view the log: less {log}",
        step=step,
        log=str(log),
    )


def get_shell_command(search_path: str) -> list[str]:
    """Return the shell command that runs a step.

    The step's script is sourced so that line numbers in error messages match the plan.
    """
    bash = shutil.which("bash", path=search_path)
    if bash is not None:
        return [bash, "-e", "-u", "-o", "pipefail", "-c", '. "$0"; . "$1"']
    return [shutil.which("sh", path=search_path) or "/bin/sh", "-e", "-u", "-c", '. "$0"; . "$1"']


def check_stray_files(session: Session) -> None:
    """Raise BuildError if the steps installed files outside `$destdir$prefix`."""
    host_paths = session.host_paths
    hint = (
        'install under "$destdir$prefix" (the same as "$out"), for example: '
        'make install DESTDIR="$destdir"'
    )
    if session.host_prefix.exists():
        raise BuildError(
            f"package {session.ident}", f"a step wrote directly to {host_paths.prefix}", next=hint
        )
    prefix_dirs = {host_paths.out, *host_paths.out.parents}
    # Reject symlinks, because the files that they point to do not belong to this build.
    for directory in sorted(prefix_dirs):
        if directory.is_relative_to(host_paths.destdir) and directory.is_symlink():
            raise BuildError(
                f"package {session.ident}",
                f"a step replaced {directory} with a symlink to {directory.readlink()}",
                next=hint,
            )
    with translate_os_errors(host_paths.out):
        host_paths.out.mkdir(parents=True, exist_ok=True)
    # Walk down from $destdir to the prefix. Each directory may contain only the next one.
    current = host_paths.destdir
    while current != host_paths.out:
        strays = sorted(
            str(entry.relative_to(host_paths.destdir))
            for entry in current.iterdir()
            if entry not in prefix_dirs
        )
        if strays:
            raise BuildError(
                f"package {session.ident}",
                f"the steps wrote files outside the prefix: /{', /'.join(strays[:5])}",
                next=hint,
            )
        current = current / host_paths.out.relative_to(current).parts[0]


def clear_prefix(prefix: Path) -> None:
    """Remove a prefix under pkgs/ and its empty parents, unless it is an installed package."""
    if prefix.is_symlink() or (prefix.exists() and not (prefix / "IDENT").exists()):
        remove(prefix)
        for parent in list(prefix.parents)[:3]:  # The version, name and origin directories.
            if any(parent.iterdir()):
                break
            parent.rmdir()
