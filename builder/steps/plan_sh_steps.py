"""Build a package from a plan.sh.

A plan.sh is a build recipe in Habitat's format: a bash script that defines callbacks such as
`do_build`. A bash process (lib/plan.bash) runs the callbacks and sends requests to this process.
Bash waits for each response, so its output can always be attributed to the current callback. Each
callback has its own log.

The prefix is the directory in which the package will be installed. It exists only from the install
callback until the `package` request. It contains no metadata files, so the package never appears
to be installed.

Downloads go through the source cache and its verification. An HTTP download requires a checksum.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import shlex
import shutil
import tempfile
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path, PurePath

from msgspec import Struct

from builder.build_state import Session
from builder.execution import process
from builder.execution.builddir import BuildDirectory, remove
from builder.execution.cross_compilation.core.toolchain import SHELL_FUNCTIONS_FILE_NAME
from builder.execution.cross_compilation.host import explain_skipped_check
from builder.execution.cross_compilation.host import write_files as write_cross_files
from builder.execution.deps import ResolvedDependencies
from builder.execution.environment import (
    HOST_PATH,
    REPRODUCIBILITY_VARIABLES,
    build_search_path,
    list_step_variables,
    release_to_epoch,
)
from builder.execution.environment_merge import merge_environments
from builder.execution.host_tools.host_packages import (
    HostPackage,
    create_prefix_links,
    describe_host_packages,
)
from builder.execution.process import Log
from builder.execution.sandbox.build_sandbox import create_sandbox
from builder.execution.sandbox.host import Bubblewrap, exists_on_host, find_bubblewrap
from builder.execution.sandbox.isolation import NetworkNeededError, request_network
from builder.execution.sandbox.launch import Sandbox
from builder.execution.sandbox.meter import Meter
from builder.execution.sandbox.passed_variables import RedactingWriter
from builder.execution.sandbox.refusals import find_refusal, is_hidden
from builder.execution.sandbox.terminal import Terminal, is_interactive
from builder.execution.sandbox.usage import ExceededError
from builder.execution.sandbox.view import BUILD
from builder.outputs.metadata import build_metadata
from builder.plan.folder import PlanPlace, read_text
from builder.plan.model import Plan
from builder.plan.plan_sh import UNSET_VERSION, Variables, parse_variables, plan_of
from builder.plan.source import SHA256, Source, pin_of_address
from builder.runtimes.shared_libraries.conda_paths import needs_library_step, run_library_step
from builder.source.fetch import fetch_source
from builder.source.unpack import merge_directories, unpack
from builder.steps.assemble import BuiltArtifact, assemble, write_files, write_templates
from builder.steps.pinned_bubblewrap import require_bubblewrap
from builder.steps.plan_sh_pipes import ShellPipes
from builder.steps.plan_steps import (
    build_limit_error,
    build_step_error,
    check_stray_files,
    clear_prefix,
    describe_sandbox_denial,
)
from builder.steps.secret_removal.root_env_file import read_public_content
from hart.ident import Ident
from hart.keys.cache import KeyCache
from hart.root import Root
from hart.target import host_target
from steadlib.errors import BuildError, NotFoundError, PlanError, SteadError
from steadlib.files import translate_os_errors
from steadlib.limits import PLAN_SH_EVAL_S
from steadlib.linux.child_process import ExitStatus

BASH_LIBRARY = Path(__file__).parent / "lib" / "plan.bash"
# These callbacks are omitted from the progress display if they succeed quickly without output.
QUIET_CALLBACKS = (
    "begin",
    "setup_environment",
    "before",
    "verify",
    "clean",
    "prepare",
    "build_config",
    "build_service",
    "after",
    "end",
)
# Captures the file in bash's message about a failed `source` command or redirection.
MISSING_FILE = re.compile(r": line \d+: (.+): No such file or directory")
HOST_FILE_ADVICE = "move the file into the plan directory, or build with --no-sandbox"
type Resolve = Callable[[Plan, Iterable[HostPackage]], ResolvedDependencies]
FLAG_NAMES = ("CFLAGS", "CPPFLAGS", "CXXFLAGS", "LDFLAGS", "LD_RUN_PATH", "PKG_CONFIG_PATH")


def evaluate(
    location: PlanPlace,
    *,
    origin: str | None,
    release: str,
    target: str,
    root: Root,
    environ: Mapping[str, str],
    keys: KeyCache | None = None,
    sandbox: bool = True,
    requires_sandbox: bool = False,
    network: bool | None = None,
) -> Variables:
    """Source a plan.sh, which runs its top-level code, and return its variables.

    `network` has the same meaning as the setting under [build]. If it is None, the plan is first
    sourced offline, and again with the network if it turns out to need that.
    Raise PlanError if the plan cannot be sourced.
    """
    find = require_bubblewrap if requires_sandbox else find_bubblewrap
    bubblewrap = find(root, environ) if sandbox else Bubblewrap(program="")
    key_cache = keys or KeyCache.choose(root, environ)
    with tempfile.TemporaryDirectory(prefix="stead-plan-") as scratch:
        directory = BuildDirectory(Path(scratch))

        def attempt(*, online: bool) -> Variables:
            directory.reset()
            plan_sandbox = None
            if bubblewrap.program:
                plan_sandbox = create_sandbox(
                    bubblewrap.program,
                    directory,
                    ident=None,
                    location=location,
                    root=root,
                    environ=environ,
                    key_dir=key_cache.path,
                    strict=network is not None,
                    network=online,
                    on_network_attempt=request_network if network is None else lambda: None,
                    read_public_env=read_public_content,
                )
            base_env = build_base_environment(
                location,
                Path(BUILD) if plan_sandbox else directory.work,
                origin=origin,
                release=release,
                target=target,
                root=root,
                environ=environ,
            )
            return read_variables(location, directory, base_env, environ, plan_sandbox)

        try:
            return attempt(online=network is True)
        except NetworkNeededError:
            return attempt(online=True)


class RemountNeededError(Exception):
    """A running plan.sh has asked for conda-forge packages that its sandbox cannot see."""


def read_variables(
    location: PlanPlace,
    directory: BuildDirectory,
    base_env: Mapping[str, str],
    environ: Mapping[str, str],
    sandbox: Sandbox | None,
) -> Variables:
    """Run the bash process until it has sent the plan's variables, and return them."""
    received: list[Variables] = []

    def handle(verb: str, fields: Sequence[str]) -> str:
        assert verb == "loaded", verb
        received.append(parse_variables(fields))
        return "stop"

    with contextlib.closing(ShellPipes(handle)) as pipes:
        log = Log(directory.logs / "load.log")
        try:
            exit_status = process.run(
                prepare_bash_command(
                    pipes, location, environ, directory, is_sandboxed=sandbox is not None
                ),
                cwd=location.directory,
                environ=base_env,
                has_own_tmpdir=True,
                log=log,
                deadline_s=PLAN_SH_EVAL_S,
                questions=pipes,
                sandbox=sandbox,
            )
        finally:
            log.close()
        lines = process.tail(log.path)
    refusal = find_refusal(lines, sandbox.mounts, exists_on_host) if sandbox else None
    for name in MISSING_FILE.findall("\n".join(lines)):
        path = os.path.normpath(location.directory / name)
        if sandbox is not None and is_hidden(path, sandbox.mounts, exists_on_host):
            raise PlanError(
                str(location.file),
                f"reads {path}, which is not visible in the sandbox",
                next=HOST_FILE_ADVICE,
            )
    if not received:
        log_excerpt = "".join(f"\n  | {line}" for line in lines)
        syntax_check = f"bash -n {shlex.quote(str(location.file))}"
        raise PlanError(
            str(location.file),
            f"could not be read: bash {exit_status.description}{log_excerpt}",
            next=HOST_FILE_ADVICE if refusal and refusal.host_path else syntax_check,
        )
    return received[0]


def prepare_bash_command(
    pipes: ShellPipes,
    location: PlanPlace,
    environ: Mapping[str, str],
    directory: BuildDirectory,
    *,
    is_sandboxed: bool,
    terminal: Terminal | None = None,
) -> list[str]:
    """Prepare the scripts for the bash process and return its command line.

    `is_sandboxed` is true if the process runs in a sandbox. If the plan has a byte order mark or
    CRLF line endings, bash gets a normalized copy.
    """
    bash = shutil.which("bash", path=environ.get("PATH") or HOST_PATH)
    if bash is None:
        raise NotFoundError(
            "bash", "is not on PATH, but plan.sh requires it", next="install bash 4.3 or newer"
        )
    plan = location.file
    text = read_text(location.file).encode()
    steps = Path(BUILD, "steps") if is_sandboxed else directory.support_dir
    with translate_os_errors(plan):
        shutil.copyfile(BASH_LIBRARY, directory.support_dir / BASH_LIBRARY.name)
        if text != plan.read_bytes():
            (directory.support_dir / "plan.sh").write_bytes(text)
            plan = steps / "plan.sh"
    return [
        bash,
        "--noprofile",
        "--norc",
        str(steps / BASH_LIBRARY.name),
        *map(str, pipes.inherited_fds),
        str(plan),
        str(terminal.slave_fd if terminal else ""),
    ]


def build_base_environment(
    location: PlanPlace,
    work: Path,
    *,
    origin: str | None,
    release: str,
    target: str,
    root: Root,
    environ: Mapping[str, str],
) -> dict[str, str]:
    """Return the initial environment of the bash process.

    It consists of Habitat's variables, plus PATH and the documented settings from the caller.
    """
    switches = {name: environ[name] for name in ("DO_CHECK", "DEBUG") if environ.get(name)}
    return switches | {
        "PATH": environ.get("PATH") or HOST_PATH,
        "HOME": str(work / "home"),
        "TMPDIR": str(work / "tmp"),
        "GIT_CEILING_DIRECTORIES": str(work),  # See `build_environment`.
        **REPRODUCIBILITY_VARIABLES,
        "SOURCE_DATE_EPOCH": str(release_to_epoch(release)),
        "PLAN_CONTEXT": str(location.directory),
        "STEAD_CONTEXT": str(location.context),
        "HAB_ROOT_PATH": str(root.path),
        "HAB_PKG_PATH": str(root.pkgs),
        "HAB_CACHE_SRC_PATH": str(work / "src"),
        "HAB_CACHE_ARTIFACT_PATH": str(root.artifacts),
        "pkg_release": release,
        "pkg_target": target,
        **({"HAB_ORIGIN": origin} if origin else {}),
    }


class ShellBuild(Struct):
    """The request handler for one bash process.

    `session` is replaced whenever the plan's variables change.
    """

    session: Session
    resolve: Resolve
    log: Log
    terminal: Terminal | None = None
    callback: str = "load"
    artifact: BuiltArtifact | None = None
    owns_prefix: bool = False
    started_s: float = 0.0

    def write(self, data: bytes, /) -> None:
        """Write output from bash to the current callback's log."""
        self.session.reporter.tee(self.log).write(data)

    def handle(self, verb: str, fields: Sequence[str]) -> str:
        """Handle a request from bash and return the response, "ok" or "source SCRIPT"."""
        match verb:
            case "loaded":
                self.check_sandbox_denials()
                return "ok"
            case "done":
                self.finish(ok=True)
                return "ok"
            case "begin":
                self.finish(ok=True)
                self.begin(fields[0])
                return "ok"
            case "resolve":
                self.update_session(fields)
                return self.handle_resolve()
            case "flags":
                self.update_session(fields)
                return self.handle_flags()
            case "attach" | "detach":
                return self.attach(*fields) if fields else self.detach()
            case "fetch":
                return self.handle_fetch(fields[0], fields[1], fields[2])
            case "unpack":
                return self.handle_unpack(fields[0], fields[1])
            case "prefix":
                return self.handle_prefix(fields[0])
            case "config":
                return self.handle_config(fields[0])
            case "package":
                self.finish(ok=True)
                self.update_session(fields)
                return self.handle_package()
            case _:
                raise BuildError("plan.sh", f"its bash process sent an unknown request: {verb!r}")

    def check_sandbox_denials(self) -> None:
        """Raise BuildError if the sandbox hid a host file while the plan was being sourced.

        The plan's variables may be wrong in that case.
        """
        session = self.session
        if session.sandbox is not None and session.plan.build.network is None:
            self.log.output.file.flush()
            if denial := describe_sandbox_denial(
                session.sandbox, session, process.tail(self.log.path), failed=False
            ):
                raise BuildError(f"plan {session.plan_location.file.name}", denial)

    def attach(self, file: str, line: str) -> str:
        """Connect the user's terminal to the plan's shell."""
        if self.terminal is None:
            raise BuildError(
                f"attach on line {line} of {Path(file).name}",
                "requires an interactive terminal",
                next="remove the line, or run the build in a terminal",
            )
        self.session.reporter.pause()
        self.terminal.connect()
        term = shlex.quote(self.session.options.environ.get("TERM", "dumb"))
        return self.respond_with_script("attach", [f"export TERM={term}"])

    def detach(self) -> str:
        assert self.terminal is not None
        self.terminal.disconnect()
        self.session.reporter.resume()
        return self.respond_with_script(
            "attach", [f"export TERM={REPRODUCIBILITY_VARIABLES['TERM']}"]
        )

    def handle_config(self, prefix: str) -> str:
        """Copy hooks, templates and default.toml to the prefix (the default do_build_config)."""
        folder = self.session.plan_files
        staging_dir = self.create_staging_dir("config")
        write_templates(staging_dir, folder)
        if folder.default_toml is not None:
            write_files(staging_dir, {"default.toml": folder.default_toml.encode()})
        return self.respond_with_copy(staging_dir, prefix)

    def handle_unpack(self, archive: str, into: str) -> str:
        """Unpack an archive and tell bash to copy its files to the destination.

        The archive is unpacked in a staging directory that steps cannot modify in the meantime.
        """
        sandbox = self.session.sandbox
        name = Path(archive).name
        staging_dir = self.create_staging_dir("unpacked")
        with translate_os_errors(Path(archive)):
            try:
                fd = (
                    os.open(archive, os.O_RDONLY | os.O_CLOEXEC)
                    if sandbox is None
                    else sandbox.open_file(archive)
                )
            except OSError as error:
                if self.session.plan.build.network is None and (
                    error.errno == errno.ELOOP or os.path.lexists(archive)
                ):
                    raise BuildError(
                        f"archive {name}",
                        "is a host file that is not visible in the sandbox",
                        next=HOST_FILE_ADVICE,
                    ) from error
                raise
        warn = self.session.reporter.tee(self.log).advise
        try:
            count = unpack(Path(f"/proc/self/fd/{fd}"), staging_dir, name=name, strip=0, warn=warn)
        finally:
            os.close(fd)
        self.write(f"{name}: extracted {count} entries\n".encode())
        return self.respond_with_copy(staging_dir, into)

    def create_staging_dir(self, name: str) -> Path:
        """Create an empty staging directory for files that bash will copy."""
        path = self.session.directory.support_dir / name
        with translate_os_errors(path):
            if path.exists():
                remove(path)
            path.mkdir()
        return path

    def respond_with_copy(self, staging_dir: Path, into: str) -> str:
        """Return a response that tells bash to copy the contents of a staging directory.

        Bash does the copying because it sees the build directories at the same paths as the plan.
        Without --remove-destination, cp would write through the symlinks of an earlier archive.
        """
        source = shlex.quote(str(self.session.step_support_dir / staging_dir.name))
        target = shlex.quote(into)
        return self.respond_with_script(
            "copy", [f"mkdir -p -- {target}", f"cp -a --remove-destination -- {source}/. {target}/"]
        )

    def begin(self, callback: str) -> None:
        self.callback = callback
        self.log = self.session.open_log(callback)
        self.started_s = time.monotonic()
        self.session.reporter.begin(callback)

    def finish(self, *, ok: bool) -> None:
        """Close the current callback's log, and delete it if the callback succeeded silently."""
        if self.log.output.file.closed:
            return
        self.log.close()
        reporter = self.session.reporter
        is_silent = self.log.path.stat().st_size == 0
        if ok and is_silent:
            self.log.path.unlink()
        is_uneventful = ok and is_silent and self.callback in QUIET_CALLBACKS
        if is_uneventful and time.monotonic() - self.started_s < 1 and not reporter.verbose:
            reporter.clear()
            reporter.step = ""
        elif reporter.step:
            reporter.end(ok=ok)

    def abandon(self) -> None:
        """Close the log of a build that is about to restart."""
        self.log.close()
        self.session.reporter.clear()
        self.session.reporter.step = ""

    def update_session(self, fields: Sequence[str]) -> None:
        """Update the session with the plan's current variables."""
        session = self.session
        variables = parse_variables(fields)
        folder = session.plan_files
        plan = plan_of(
            variables,
            has_run_hook="run" in folder.hooks,
            thing=str(session.plan_location.file),
            beside=folder.service_toml,  # The service settings that are stored next to the plan.sh.
        )
        origin = plan.origin or session.ident.origin
        ident = Ident(origin, plan.name, plan.version, session.ident.release)
        self.session = replace(
            session,
            plan=replace(plan, build=session.plan.build),
            ident=ident,
            hab_env_settings=variables.map("_stead_hab_env"),
        )
        if (origin, plan.name) != (session.ident.origin, session.ident.name):
            raise BuildError(
                f"package {session.ident}", "changed its origin or name during the build"
            )

    def handle_resolve(self) -> str:
        """Resolve the plan's dependencies and tell bash their paths and environment."""
        plan = self.session.plan
        resolved = self.resolve(plan, self.session.dependencies.host_tools)
        if new_tools := [
            tool for tool in resolved.host_tools if tool not in self.session.dependencies.host_tools
        ]:
            self.session.reporter.note(describe_host_packages(new_tools))
        self.session = session = replace(self.session, dependencies=resolved)
        create_prefix_links(resolved.host_tools, session.directory.support_dir)
        lines = format_dependency_arrays(resolved, session.step_support_dir)
        exported = merge_environments(
            list_step_variables(resolved), {}, {}, session.hab_env_settings
        )
        bin_dirs = [session.host_paths.prefix / entry for entry in plan.bin_dirs or ()]
        # In a studio, pip and gem install programs into their own package. Here they use HOME.
        home = session.step_paths.home
        bin_dirs.append(home / ".local/bin")
        for name, value in resolved.default_variables.items():
            exported.pop(name, None)
            lines.append(f"_stead_default {name} {shlex.quote(value.replace('$HOME', str(home)))}")
        exported["PATH"] = build_search_path(
            bin_dirs, resolved, session.options.environ.get("PATH") or HOST_PATH
        )
        return self.respond_with_script(
            "resolve",
            lines + [f"export {name}={shlex.quote(value)}" for name, value in exported.items()],
        )

    def handle_flags(self) -> str:
        """Tell bash to export the compiler and linker flags."""
        environ = self.session.step_environment()
        return self.respond_with_script(
            "flags", [f"export {name}={shlex.quote(environ[name])}" for name in FLAG_NAMES]
        )

    def respond_with_script(self, name: str, lines: Sequence[str]) -> str:
        """Write a script and return the response that tells bash to source it."""
        path = self.session.directory.support_dir / f"{name}.sh"
        with translate_os_errors(path):
            path.write_text("".join(f"{line}\n" for line in lines), "utf-8")
        return f"source {self.session.step_support_dir / path.name}"

    def handle_fetch(self, url: str, destination: str, sha256: str) -> str:
        """Download a file into the source cache and tell bash to copy it to `destination`."""
        pin = pin_of_address(url, sha256 if SHA256.fullmatch(sha256) else None)
        if url.startswith("git+") and pin.commit is None:
            raise PlanError(
                url,
                "is not of the form git+https://HOST/REPOSITORY#COMMIT, with 40 hex digits",
                next="git ls-remote REPOSITORY",
            )
        try:
            source = Source(pins=(pin,), filename=PurePath(destination).name)
            cached_source = fetch_source(
                source, self.session.fetch_context, lambda line: self.write(f"{line}\n".encode())
            )
        except PlanError as error:
            actual = error.data.get("sha256")
            hint = (
                f"if you trust the downloaded file, add: pkg_shasum={actual}"
                if actual
                else error.next
            )
            raise PlanError(error.thing, error.cause, next=hint) from error
        cached = shlex.quote(str(cached_source.path))
        target = shlex.quote(destination)
        return self.respond_with_script(
            "copy",
            [
                f'mkdir -p -- "$(dirname -- {target})"',
                f"rm -f -- {target}",
                f"cat -- {cached} >{target}",
            ],
        )

    def handle_prefix(self, prefix: str) -> str:
        """Check the prefix that bash will create, and mark it for removal after the build."""
        session = self.session
        if session.plan.version == UNSET_VERSION or prefix != str(session.host_paths.prefix):
            raise BuildError(
                f"package {session.ident}",
                f"has the prefix {prefix} instead of {session.host_paths.prefix}",
            )
        self.owns_prefix = True
        return "ok"

    def handle_package(self) -> str:
        """Move the installed files out of the prefix and create the artifact from them."""
        session = self.session
        tree = session.directory.path / "tree"
        prefix = session.host_prefix
        with session.step("package") as log:
            # A symlink could point to another package's directory.
            if prefix.is_symlink() or not prefix.is_dir():
                raise BuildError(
                    f"package {session.ident}",
                    "the plan created no directory for the package",
                    next=f"ls -ld {prefix}",
                )
            with translate_os_errors(tree):
                shutil.move(prefix, tree)
            if session.host_paths.out.is_dir():
                check_stray_files(session)
                merge_directories(session.host_paths.out, tree, str(session.ident))
            if needs_library_step(session):
                # patchelf runs in the sandbox, which can reach only the staging directory.
                check_stray_files(session)
                with translate_os_errors(tree):
                    remove(session.host_paths.out)
                    tree.rename(session.host_paths.out)
                    run_library_step(session, build_metadata(session, session.host_paths.out), log)
                    session.host_paths.out.rename(tree)
            self.artifact = assemble(session, tree, log.line)
        return self.respond_with_script(
            "package", [f"pkg_artifact={shlex.quote(str(self.artifact.path))}"]
        )


def format_dependency_arrays(resolved: ResolvedDependencies, support_dir: Path) -> list[str]:
    """Return the bash assignments that list the paths of the dependencies and the host tools.

    In Habitat's variable names, "tdeps" stands for transitive dependencies.
    """
    paths = {
        "pkg_build_deps_resolved": [package.path for package in resolved.build],
        "pkg_deps_resolved": [package.path for package in resolved.run],
        "pkg_build_tdeps_resolved": [package.path for package in resolved.build_closure],
        "pkg_tdeps_resolved": [package.path for package in resolved.run_closure],
        "pkg_all_deps_resolved": [package.path for package in (*resolved.build, *resolved.run)],
        "pkg_all_tdeps_resolved": [
            package.path for package in (*resolved.build_closure, *resolved.run_closure)
        ],
    }
    lines = [
        f"{name}=({' '.join(shlex.quote(str(path)) for path in directories)})"
        for name, directories in paths.items()
    ]
    tool_prefixes = {
        alias: tool.get_prefix(support_dir)
        for tool in resolved.host_tools
        for alias in tool.aliases
    }
    alias_paths = {alias: package.path for alias, package in resolved.aliases.items()}
    alias_paths |= resolved.alias_homes
    # These are associative arrays in bash: _stead_host=([NAME]=PREFIX ...)
    for array, prefixes in (("_stead_host", tool_prefixes), ("_stead_aliases", alias_paths)):
        entries = (
            f"[{shlex.quote(name)}]={shlex.quote(str(path))}" for name, path in prefixes.items()
        )
        lines.append(f"{array}=({' '.join(entries)})")
    return lines


def prepare_cross_build(session: Session) -> dict[str, str]:
    """Write the cross-compilation support files and return the variables for bash."""
    write_cross_files(session.target, session.directory.support_dir)
    variables = {
        **session.cross_variables,
        "BASH_ENV": str(session.step_support_dir / SHELL_FUNCTIONS_FILE_NAME),
    }
    if session.options.environ.get("DO_CHECK") and (
        skip_reason := explain_skipped_check(session.target)
    ):
        session.reporter.note(f"  check      {skip_reason}")
        variables["DO_CHECK"] = ""
    return variables


def build_callback_environment(session: Session) -> dict[str, str]:
    """Return the variables that Stead sets for the callbacks, and prepare a cross build."""
    step_paths = session.step_paths
    base_env = build_base_environment(
        session.plan_location,
        step_paths.src.parent,
        origin=session.ident.origin,
        release=str(session.ident.release),
        target=session.target,
        root=session.root,
        environ=session.options.environ,
    )
    extra_env = {
        "destdir": str(step_paths.destdir),
        "out": str(step_paths.out),
        "jobs": str(session.options.jobs),
        "plan_dir": str(step_paths.plan_dir),
        "pkg_output_path": str(session.options.results),
    }
    if session.options.is_for_other_root:
        extra_env["_stead_is_deployment"] = "yes"
    if session.target != host_target():
        extra_env |= prepare_cross_build(session)
    return base_env | extra_env


def run(session: Session, resolve: Resolve) -> tuple[Ident, BuiltArtifact]:
    """Run all callbacks of a plan.sh and return the ident and the artifact.

    The ident is returned because the plan may compute its version during the build.
    """
    session.report_start()
    terminal = Terminal() if is_interactive() else None
    shell_build = ShellBuild(session, resolve, session.open_log("load"), terminal)
    shell_build.started_s = time.monotonic()
    limits = session.plan.build.limits
    exit_status = run_bash(session, shell_build, build_callback_environment(session))
    if exit_status.timed_out:
        raise build_limit_error(
            shell_build.session,
            f"do_{shell_build.callback}",
            ExceededError(f"ran for more than {limits.time_s:g} s", "time_s"),
            shell_build.log.path,
        )
    if exit_status != ExitStatus(0):
        raise build_step_error(
            shell_build.session, f"do_{shell_build.callback}", exit_status, shell_build.log.path
        )
    if shell_build.artifact is None:
        raise BuildError(
            f"package {session.ident}",
            "the plan exited before it created the package",
            next=f"less {shell_build.log.path}",
        )
    return shell_build.session.ident, shell_build.artifact


def run_bash(
    session: Session, shell_build: ShellBuild, callback_env: Mapping[str, str]
) -> ExitStatus:
    """Run the bash process until it exits, handle its requests and clean up after it."""
    terminal = shell_build.terminal
    limits = session.plan.build.limits
    # The output passes through the meter, which enforces the resource limits, and then has its
    # secrets redacted before it reaches the current callback's log.
    redacting_writer = RedactingWriter(shell_build, {**session.secrets, **session.passed_variables})
    meter = Meter(limits, redacting_writer, session.directory.work)
    terminal_fds = [terminal.slave_fd] if terminal else []
    try:
        with contextlib.closing(ShellPipes(shell_build.handle)) as pipes:
            exit_status = process.run(
                prepare_bash_command(
                    pipes,
                    session.plan_location,
                    session.options.environ,
                    session.directory,
                    is_sandboxed=session.sandbox is not None,
                    terminal=terminal,
                ),
                cwd=session.plan_location.directory,
                environ={**session.passed_variables, **session.tool_variables, **callback_env},
                has_own_tmpdir=True,
                log=meter,
                deadline_s=limits.time_s,
                sandbox=session.sandbox,
                meter=meter,
                questions=pipes,
                holding=(session.directory.lock_fd, *terminal_fds),
            )
        redacting_writer.close()
        shell_build.finish(ok=exit_status == ExitStatus(0))
    except NetworkNeededError, RemountNeededError:
        shell_build.abandon()
        raise
    except ExceededError as error:
        shell_build.finish(ok=False)
        raise build_limit_error(
            shell_build.session, f"do_{shell_build.callback}", error, shell_build.log.path
        ) from None
    except BaseException as error:
        shell_build.finish(ok=False)
        if isinstance(error, SteadError):
            error.data.setdefault("log", str(shell_build.log.path))
        raise
    finally:
        meter.close()
        if terminal is not None:
            terminal.close()
        if shell_build.owns_prefix:
            clear_prefix(shell_build.session.host_paths.prefix)
        if (tree := session.directory.path / "tree").exists() and shell_build.artifact is not None:
            remove(tree)
    return exit_status
