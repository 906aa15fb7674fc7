"""Run build steps in a sandbox, with network access only if the plan needs it.

The `network` setting under [build] controls network access. A plan that omits the setting is first
built without the network. If a step tries to use it, the build restarts from the unpacked sources
with the network enabled, and later builds of the same plan enable it from the start.

If bubblewrap is not available, the steps run as the caller and a warning is printed. A deployment's
build requires the sandbox, and fails instead.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from hashlib import blake2b
from pathlib import Path

from builder.build_state import Session
from builder.execution.sandbox.build_sandbox import create_sandbox
from builder.execution.sandbox.host import exists_on_host, find_bubblewrap
from builder.execution.sandbox.isolation import Isolation, NetworkNeededError, request_network
from builder.execution.sandbox.launch import Sandbox
from builder.execution.sandbox.passed_variables import (
    get_certificate_paths,
    select_passed_variables,
)
from builder.execution.sandbox.refusals import FILE_TEST, find_tested_hidden_path
from builder.plan.tool_caches import paths as get_cached_paths
from builder.steps.pinned_bubblewrap import require_bubblewrap
from builder.steps.secret_removal.root_env_file import read_public_content
from builder.steps.step_cache import StepCache, lock_step_cache
from steadlib.files import make_dirs, translate_os_errors


def run_isolated[T](
    session: Session, run: Callable[[Session], T], *, interactive: bool = False
) -> T:
    """Call `run` with an isolated session, and call it again if the build has to restart.

    If `interactive` is true, call it only once, with network access unless the plan forbids it.
    """
    settings = session.plan.build
    options = session.options
    variables = select_passed_variables((*settings.pass_env, *options.pass_env), options.environ)
    if variables:
        session.reporter.note(
            f"passing environment variables to the build steps: {', '.join(sorted(variables))}"
        )
    with lock_step_cache(
        session.root, session.ident, settings, session.directory.path / "cache"
    ) as cache:
        return run_in_sandbox(
            replace(session, cache_dir=cache, passed_variables=variables),
            lambda isolated: run_with_step_cache(isolated, run, interactive=interactive),
            interactive=interactive,
        )


def run_with_step_cache[T](
    session: Session, run: Callable[[Session], T], *, interactive: bool
) -> T:
    """Call `run` after removing the cached output that does not match the build's inputs."""
    if session.cache_dir is None:
        return run(session)
    cache = StepCache(session.cache_dir, session.plan.build.cache)
    if interactive:
        cache.prepare_for_studio()
    else:
        cache.prepare(session.inputs.description, session.steps_text, str(session.ident.release))
    return run(session)


def run_in_sandbox[T](session: Session, run: Callable[[Session], T], *, interactive: bool) -> T:
    """Call `run` in the sandbox, or without one if it is disabled or unavailable."""
    if not session.options.sandbox:
        return run(create_unsandboxed_session(session, "--no-sandbox"))
    find = require_bubblewrap if session.options.requires_sandbox else find_bubblewrap
    bubblewrap = find(session.root, session.options.environ)
    if not bubblewrap.program:
        session.reporter.warning(
            "building without a sandbox, so the steps can read your files and use the network: "
            f"{bubblewrap.reason}; next: {bubblewrap.advice}"
        )
        return run(create_unsandboxed_session(session, bubblewrap.reason))
    if session.plan.build.network is False:
        return run(
            create_sandboxed_session(
                session,
                bubblewrap.program,
                network=False,
                on_network_attempt=lambda: warn_network_denied(session),
            )
        )
    if session.plan.build.network is not None or interactive:
        return run_with_network(session, bubblewrap.program, run, interactive=interactive)
    if reason := explain_host_dependency(session, bubblewrap.program):
        session.reporter.warning(f"{reason}; to let them find it, pass --no-sandbox")
    return run_with_network(session, bubblewrap.program, run, interactive=False)


def explain_host_dependency(session: Session, bubblewrap_path: str) -> str:
    """Describe the plan's test for a host file that the sandbox hides, or return ""."""
    if not FILE_TEST.search(session.steps_text):
        return ""
    sandbox = create_sandboxed_session(
        session, bubblewrap_path, network=True, on_network_attempt=lambda: None
    ).sandbox
    if not sandbox:
        return ""
    path = find_tested_hidden_path(session.steps_text, sandbox.mounts, exists_on_host)
    if not path:
        return ""
    return f"the steps test for {path}, which is not visible in the sandbox"


def run_with_network[T](
    session: Session, bubblewrap_path: str, run: Callable[[Session], T], *, interactive: bool
) -> T:
    """Call `run` in the sandbox, enabling the network only when it is needed.

    The network is enabled from the start if the plan requests it or has used it before. Otherwise,
    the build restarts with the network as soon as a step tries to use it.
    """
    network_requested = session.plan.build.network
    network_marker = NetworkMarker(session)
    if network_requested or interactive or network_marker.exists:
        if not network_requested and not interactive:
            session.reporter.warning(suggest_network_setting(session))
        return run(
            create_sandboxed_session(
                session, bubblewrap_path, network=True, on_network_attempt=lambda: None
            )
        )
    try:
        return run(
            create_sandboxed_session(
                session, bubblewrap_path, network=False, on_network_attempt=request_network
            )
        )
    except NetworkNeededError:
        session.reporter.warning(
            f"{suggest_network_setting(session)}. Retrying the build with network access"
        )
        network_marker.set()
    session.directory.reset()
    return run(
        create_sandboxed_session(
            session, bubblewrap_path, network=True, on_network_attempt=lambda: None
        )
    )


def create_unsandboxed_session(session: Session, reason: str) -> Session:
    """Return an unsandboxed copy of the session, with symlinks for the cached paths."""
    for path, name in get_cached_paths(session.plan.build.cache).items():
        link = session.host_paths.src / path
        with translate_os_errors(link):
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(f"{session.cache_dir}/{name}")
    return replace(session, isolation=Isolation(sandbox="", network=True, reason=reason))


def create_sandboxed_session(
    session: Session, bubblewrap_path: str, *, network: bool, on_network_attempt: Callable[[], None]
) -> Session:
    """Return a copy of the session that runs its steps in a sandbox."""
    # These directories must exist now, or the steps will not see files that are added to them
    # later.
    for cache_dir in (session.root.sources, session.root.artifacts):
        make_dirs(cache_dir)
    sandbox: Sandbox = create_sandbox(
        bubblewrap_path,
        session.directory,
        session.ident,
        session.plan_location,
        session.root,
        session.options.environ,
        key_dir=session.options.keys.path,
        cache=session.cache_dir,
        cache_names=get_cached_paths(session.plan.build.cache),
        certificates=get_certificate_paths(session.passed_variables),
        dependencies=session.dependencies.idents,
        strict=session.plan.build.network is not None,
        network=network,
        on_network_attempt=on_network_attempt,
        read_public_env=read_public_content,
    )
    return replace(
        session, sandbox=sandbox, isolation=Isolation(sandbox="bubblewrap", network=network)
    )


def warn_network_denied(session: Session) -> None:
    """Warn, once per build, that a step was denied network access."""
    if "network" not in session.denied_access:
        session.denied_access.add("network")
        step = f"step {session.reporter.step}" if session.reporter.step else "a step"
        session.reporter.warning(
            f"{step} tried to use the network, but the plan sets network = false"
        )


def suggest_network_setting(session: Session) -> str:
    """Return advice for a plan that uses the network without declaring it."""
    where = "in build.toml next to plan.sh" if session.plan_location.is_shell else "under [build]"
    return (
        f"the steps use the network: set network = true {where}, or declare every download as a "
        "[[source]] and set network = false"
    )


class NetworkMarker:
    """A marker file which records that a plan needs network access.

    The marker becomes invalid when the plan's text changes.
    """

    def __init__(self, session: Session) -> None:
        self.path = session.root.path / "cache" / "build" / f".{session.ident.name}.network"
        self.plan_hash = blake2b(session.plan_text.encode(), digest_size=32).hexdigest()

    @property
    def exists(self) -> bool:
        try:
            return Path(self.path).read_text() == self.plan_hash
        except OSError, UnicodeDecodeError:
            return False

    def set(self) -> None:
        with translate_os_errors(self.path):
            self.path.write_text(self.plan_hash)
