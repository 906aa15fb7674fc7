"""Run a shell or a command in a plan's build directories and sandbox, for `stead studio`.

The files are kept until `stead studio rm` or the plan's next build. Nothing is packaged or signed.
The network is available unless the plan sets `network = false`.
"""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from dataclasses import fields, replace
from pathlib import Path
from typing import Final

from builder.build import choose_origin, load, resolve_deps
from builder.build_state import Session
from builder.detect.monorepo.plan_location import find_plan
from builder.execution.builddir import claimed, remove
from builder.execution.options import Options
from builder.execution.reporter import Reporter
from builder.execution.sandbox.isolation import Isolation
from builder.inputs.describe import BuildInputs
from builder.steps.isolate import run_isolated
from builder.steps.plan_sources import prepare_sources
from builder.steps.plan_steps import get_shell_command
from builder.steps.step_cache import get_cache_dir
from hart.ident import Ident
from hart.keys.format import generate_signing_pair
from hart.target import host_target
from steadlib.errors import UsageError
from steadlib.files import translate_os_errors

# All studios use this fixed release, so a plan's studio can be found again and never collides with
# a real build.
STUDIO_RELEASE: Final = "19700101000000"
STEP_FUNCTION: Final = """
step() {
  if [ ! -f "$STEAD_STEPS/$1.sh" ]; then echo "step: the plan has no step '$1'" >&2; return 1; fi
  (set -eu; cd "$src"; . "$STEAD_STEPS/$1.sh")
}
"""


def run(plan_dir: Path, command: Sequence[str], options: Options, reporter: Reporter) -> int:
    """Run a command in the studio, or a shell if it is empty, and return the exit code."""
    target = host_target()
    location = find_plan(plan_dir, target)
    plan, folder, text = load(
        location, origin=options.origin, release=STUDIO_RELEASE, target=target, options=options
    )
    if plan.image is not None:
        raise UsageError(
            str(location.file),
            "packages an image, so it has no steps to run in a studio",
            next="stead pkg build -v",
        )
    origin = choose_origin(options.origin or plan.origin, location)
    ident = Ident(origin, plan.name, plan.version, STUDIO_RELEASE)
    # A throwaway key is enough because a studio signs nothing.
    key = generate_signing_pair(origin, STUDIO_RELEASE)
    with claimed(options.root, ident, keep=True) as directory:
        is_new = not any(directory.support_dir.iterdir())
        resolved = resolve_deps(
            replace(plan, origin=origin), options, target, reporter, place=location
        )
        session = Session(
            plan=plan,
            plan_text=text,
            plan_files=folder,
            plan_location=location,
            ident=ident,
            target=target,
            directory=directory,
            dependencies=resolved,
            signing_key=key,
            options=options,
            reporter=reporter,
            # Without an origin, no signing key is read.
            inputs=BuildInputs(location, replace(plan, origin=None), resolved, options),
            isolation=Isolation(sandbox="", network=True),
        )
        return run_isolated(
            session,
            lambda isolated: run_studio_command(isolated, command, is_new=is_new),
            interactive=True,
        )


def run_studio_command(session: Session, command: Sequence[str], *, is_new: bool) -> int:
    """Unpack the sources if the studio is new, then run the command on this terminal."""
    if is_new and (session.plan.sources or session.plan.folders or session.plan.locks):
        prepare_sources(session)
    steps = session.directory.support_dir
    environ = session.step_environment() | {"STEAD_STEPS": str(session.step_support_dir)}
    environ |= {
        name: session.options.environ[name]
        for name in ("TERM", "COLORTERM")
        if name in session.options.environ
    }
    prompt = f"PS1='[{session.ident.name}] \\w \\$ '\n"
    with translate_os_errors(steps):
        for step in fields(session.plan.steps):
            if text := getattr(session.plan.steps, step.name).strip():
                (steps / f"{step.name}.sh").write_text(f"{text}\n")
        (steps / "studio.sh").write_text(
            f'{session.prepare_prelude()}{STEP_FUNCTION}{prompt}mkdir -p "$out"\n'
        )
    startup_script = str(session.step_support_dir / "studio.sh")
    shell = get_shell_command(environ["PATH"])[0]
    if command:
        argv = [shell, "-c", '. "$0"; "$@"', startup_script, *command]
    else:
        argv = [shell, "--noprofile", "--rcfile", startup_script, "-i"]
    if session.sandbox is not None:
        argv = session.sandbox.command(argv, session.step_paths.src)
    if not command:
        session.reporter.note(
            "use `step build` to run a build step and `exit` to leave; "
            "files are kept until `stead studio rm`"
        )
    return subprocess.run(
        argv,
        cwd=session.host_paths.src,
        env=environ,
        check=False,
        pass_fds=(session.directory.lock_fd,),
    ).returncode


def clear(plan_dir: Path, options: Options) -> bool:
    """Remove a plan's studio and build caches, and return whether any existed."""
    target = host_target()
    location = find_plan(plan_dir, target)
    plan, _, _ = load(
        location, origin=options.origin, release=STUDIO_RELEASE, target=target, options=options
    )
    ident = Ident(
        choose_origin(options.origin or plan.origin, location),
        plan.name,
        plan.version,
        STUDIO_RELEASE,
    )
    cache = get_cache_dir(options.root, ident)
    with claimed(options.root, ident, keep=True) as directory:
        existed = any(directory.support_dir.iterdir()) or cache.exists()
        for path in (directory.path, cache):
            if path.exists():
                remove(path)
    return existed
