"""The state shared by the steps of a build, such as its plan, sandbox and signing key."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path

from builder.execution.builddir import BuildDirectory
from builder.execution.cross_compilation.core import toolchain
from builder.execution.cross_compilation.host import has_compiler, write_files
from builder.execution.deps import ResolvedDependencies
from builder.execution.environment import HOST_PATH, BuildPaths, build_environment, render_prelude
from builder.execution.host_tools.host_packages import create_prefix_links, describe_host_packages
from builder.execution.options import Options
from builder.execution.process import Log
from builder.execution.reporter import Reporter, Tee
from builder.execution.sandbox.host import read_host
from builder.execution.sandbox.isolation import Isolation
from builder.execution.sandbox.launch import Sandbox
from builder.execution.sandbox.view import BUILD, tool_variables
from builder.inputs.describe import BuildInputs
from builder.plan import tool_caches
from builder.plan.folder import Folder, PlanPlace
from builder.plan.lock_kinds import variables as get_lock_variables
from builder.plan.model import Plan
from builder.source.scheme import FetchContext
from hart.ident import Ident
from hart.image.settings import ImageSettings
from hart.keys.cache import SecretSigningKey
from hart.root import Root
from hart.target import Target, host_target


@dataclass(frozen=True, slots=True, kw_only=True)
class PackagedImage:
    """What a build has learned from its image."""

    settings: ImageSettings
    digest: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Session:
    """The state of a single build.

    `options.environ` is the caller's full environment, only part of which is passed to the steps.
    `sandbox` is None if the steps run without a sandbox.
    """

    plan: Plan
    plan_text: str
    plan_files: Folder  # The contents of the plan directory.
    plan_location: PlanPlace  # The location of the plan.
    ident: Ident
    target: Target
    directory: BuildDirectory
    dependencies: ResolvedDependencies
    signing_key: SecretSigningKey
    options: Options
    reporter: Reporter
    inputs: BuildInputs
    isolation: Isolation
    sandbox: Sandbox | None = None
    image: PackagedImage | None = None
    cache_dir: Path | None = (
        None  # The location of the directories that the plan keeps between builds.
    )
    # The caller's variables that are passed to the steps. They are never recorded.
    passed_variables: Mapping[str, str] = field(default_factory=dict)
    # Variables read from the application's files, which must not appear in logs.
    secrets: dict[str, str] = field(default_factory=dict)
    # The HAB_ENV_* variables of a plan.sh.
    hab_env_settings: Mapping[str, str] = field(default_factory=dict)
    # The kinds of access that the steps were denied, such as "network".
    denied_access: set[str] = field(default_factory=set)
    # The step numbers that prefix the names of the log files.
    step_numbers: Iterator[int] = field(default_factory=lambda: iter(range(1, 1000)))

    @property
    def root(self) -> Root:
        return self.options.root

    @property
    def host_paths(self) -> BuildPaths:
        """The paths of the build directories on the host."""
        return self._make_paths(self.directory.work)

    @property
    def step_paths(self) -> BuildPaths:
        """The paths of the build directories as the steps see them."""
        return self._make_paths(Path(BUILD) if self.sandbox else self.directory.work)

    @property
    def step_support_dir(self) -> Path:
        """The directory of the steps' support files, as the steps see it."""
        return Path(BUILD, "steps") if self.sandbox else self.directory.support_dir

    @property
    def host_prefix(self) -> Path:
        """The host directory that receives the files that steps write to the prefix."""
        prefix = self.root.package(self.ident)
        if self.sandbox:
            return self.directory.packages / prefix.relative_to(self.root.pkgs)
        return prefix

    @property
    def steps_text(self) -> str:
        """The source text of the plan's steps."""
        steps = self.plan.steps
        if self.plan_location.is_shell:
            return self.plan_text
        return f"{steps.prepare}\n{steps.build}\n{steps.check}\n{steps.install}"

    def _make_paths(self, work: Path) -> BuildPaths:
        prefix = self.root.package(self.ident)
        return BuildPaths.at(
            work,
            prefix=prefix,
            plan_dir=self.plan_location.directory,
            context_dir=self.plan_location.context,
        )

    @property
    def fetch_context(self) -> FetchContext:
        """The context for fetching sources."""
        return FetchContext(
            plan_dir=self.plan_location.directory,
            cache=self.root.sources,
            environ=self.options.environ,
            allow_private=self.options.allow_private,
            target=self.target,
        )

    @property
    def tool_variables(self) -> dict[str, str]:
        """The variables that point host tools to their own files and caches."""
        host = read_host(self.options.environ.get("PATH") or HOST_PATH)
        caches = tool_caches.variables(
            self.plan.build.cache, f"{BUILD}/cache" if self.sandbox else str(self.cache_dir)
        )
        return tool_variables(host.program_dirs, host.homes) | caches

    @property
    def cross_variables(self) -> dict[str, str]:
        """The variables that configure cross-compilation, which are empty for a native build."""
        return toolchain.build_cross_variables(
            self.target,
            host_target(),
            has_compiler=self.has_compiler,
            steps=str(self.step_support_dir),
        )

    @property
    def has_compiler(self) -> bool:
        """Whether a C compiler for the target is available to the steps."""
        return self.target == host_target() or has_compiler(
            self.target, self.options.environ.get("PATH") or HOST_PATH
        )

    def step_environment(self) -> dict[str, str]:
        """Return the environment of the steps, in which later groups override earlier ones."""
        lock_variables = get_lock_variables(
            (lock.path for lock in self.plan.locks), str(self.step_paths.sources)
        )
        build_variables = build_environment(
            self.ident,
            self.target,
            self.step_paths,
            self.dependencies,
            host_path=self.options.environ.get("PATH"),
            jobs=self.options.jobs,
            # Use library directories only if the plan sets them, because a package with its own
            # runtime library search path is not relocatable.
            lib_dirs=self.plan.lib_dirs or (),
        )
        return {
            **self.passed_variables,
            **self.tool_variables,
            **lock_variables,
            **self.cross_variables,
            **build_variables,
        }

    def report_start(self) -> None:
        """Report which package is being built and which host tools it uses."""
        self.reporter.progress(f"building {self.ident} for {self.target}")
        if tools := [tool for tool in self.dependencies.host_tools if not tool.is_base_system]:
            self.reporter.note(describe_host_packages(tools))

    def prepare_prelude(self) -> str:
        """Return the shell functions for the steps and create the files they refer to."""
        if self.dependencies.host_tools:
            create_prefix_links(self.dependencies.host_tools, self.directory.support_dir)
        write_files(self.target, self.directory.support_dir)
        functions = ""
        if self.target != host_target():
            path = self.step_support_dir / toolchain.SHELL_FUNCTIONS_FILE_NAME
            functions = f". {shlex.quote(str(path))}\n"
        return render_prelude(self.dependencies, self.step_support_dir) + functions

    def open_log(self, step: str) -> Log:
        """Create the log for the next step, with the step number as its file name prefix."""
        return Log(self.directory.logs / f"{next(self.step_numbers):02d}-{step}.log")

    def step(self, name: str) -> AbstractContextManager[Tee]:
        """Provide logging and progress output for a step that runs in this process."""
        return self.reporter.log_step(name, self.open_log(name))
