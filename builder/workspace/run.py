"""Coordinate the build of all plans under a directory.

This module finds the plans, assigns each one to a worker once its dependencies are built and
reports progress.
"""

from __future__ import annotations

import os
import sys
import time
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from msgspec import Struct, field

from builder.execution.options import Options
from builder.execution.process import interruptible
from builder.workspace.core import progress
from builder.workspace.core.graph import (
    WorkspacePlan,
    build_dependency_graph,
    find_affected_plans,
    find_dependents,
    find_reachable,
)
from builder.workspace.core.progress import RunningPlan
from builder.workspace.core.schedule import Schedule, State
from builder.workspace.core.task import Message, Result, Task
from builder.workspace.find import find_plans
from builder.workspace.installed import lock_releases, remove_older
from hart.ident import Ident
from hart.target import Target
from steadlib.cli.console import escape_controls, say, supports_color
from steadlib.errors import NotFoundError, UsageError
from steadlib.git import run_git_command

REFRESH_INTERVAL_S = 0.5
if TYPE_CHECKING:
    from rich.live import Live


class Workers(Protocol):
    """A pool of workers that build plans."""

    def count_free_slots(self) -> int:
        """Return how many more builds can start now."""

    def start(self, task: Task) -> None: ...
    def receive_messages(self, timeout_s: float) -> list[Message]: ...
    def close(self) -> None: ...


class WorkspaceBuild(Struct):
    """A single workspace build. `results` holds the outcomes of the completed plans."""

    plans: dict[Ident, WorkspacePlan]
    schedule: Schedule
    options: Options
    workers: Workers
    display: ProgressDisplay
    fail_fast: bool
    started_s: float
    running: dict[Ident, RunningPlan] = field(default_factory=dict)
    results: dict[Ident, Result] = field(default_factory=dict)

    def run(self) -> None:
        """Build plans until no buildable plan remains."""
        while not self.schedule.is_complete:
            self.start_ready_plans()
            for message in self.workers.receive_messages(REFRESH_INTERVAL_S):
                if isinstance(message, Result):
                    self.record_result(message)
                elif message.plan in self.running:
                    self.running[message.plan].step = message.name
            self.display.update(self.schedule.counts, self.running, time.monotonic())

    def start_ready_plans(self) -> None:
        while self.workers.count_free_slots() > 0:
            # The `jobs` option limits both the total CPUs and the number of concurrent builds.
            jobs = self.schedule.allocate_cpus(cpus=self.options.jobs, workers=self.options.jobs)
            plan = self.schedule.start_next()
            if plan is None:
                return
            self.running[plan] = RunningPlan(time.monotonic())
            self.workers.start(self.create_task(plan, jobs))

    def create_task(self, plan: Ident, jobs: int) -> Task:
        releases = {
            dependency: result.ident
            for dependency, result in self.results.items()
            if result.ident is not None
        }
        graph = self.schedule.dependencies
        direct = tuple(releases[dependency] for dependency in graph[plan])
        transitive = tuple(
            releases[dependency] for dependency in find_reachable(graph, graph[plan])
        )
        return Task(
            plan=plan,
            context=self.plans[plan].context,
            options=replace(self.options, jobs=jobs, built=direct, if_changed=True),
            releases=transitive,
            is_needed=bool(self.schedule.dependents[plan]),
        )

    def record_result(self, result: Result) -> None:
        del self.running[result.plan]
        self.results[result.plan] = result
        if result.failure is None:
            self.schedule.finish(result.plan, reused=result.reused)
        else:
            self.schedule.fail(result.plan)
            if self.fail_fast:
                self.schedule.stop()
        self.display.show_result(result, self.schedule.counts)


def build_workspace(
    workspace_dir: Path,
    options: Options,
    workers: Workers,
    target: Target,
    *,
    changed_since: str | None,
    fail_fast: bool,
    verbose: bool,
) -> WorkspaceBuild:
    """Build the plans under a directory.

    Raise PlanError for an unreadable plan or a dependency cycle. Build failures do not raise an
    exception and are recorded in `results` instead.
    """
    plans = {plan.ident: plan for plan in find_plans(workspace_dir, options, target)}
    graph = build_dependency_graph(plans.values())
    if changed_since is not None:
        changed_files = find_changed_files(workspace_dir, changed_since)
        selected = find_dependents(graph, find_affected_plans(plans.values(), changed_files))
        graph = {
            ident: tuple(dependency for dependency in graph[ident] if dependency in selected)
            for ident in graph
            if ident in selected
        }
    display = ProgressDisplay(verbose=verbose)
    build = WorkspaceBuild(
        plans=plans,
        schedule=Schedule(graph),
        options=options,
        workers=workers,
        display=display,
        fail_fast=fail_fast,
        started_s=time.monotonic(),
    )
    with interruptible(), lock_releases(options.root) as lock_fd:
        try:
            build.run()
        except KeyboardInterrupt:
            display.show(["interrupted: rerun the command to resume with the unfinished plans"])
            raise
        finally:
            workers.close()
            display.close()
        remove_older(
            options.root,
            lock_fd,
            [result.ident for result in build.results.values() if result.ident is not None],
        )
    return build


def find_changed_files(workspace_dir: Path, revision: str) -> set[Path]:
    """Return the resolved paths in the Git working tree that changed since a revision.

    Uncommitted and untracked files are included. As in a pull request, changes are measured from
    the merge base of the revision and HEAD.
    """
    if revision.startswith("-"):
        raise UsageError(f"revision {revision!r}", "must not start with a dash")
    work_tree = Path(
        os.fsdecode(run_git(workspace_dir, "rev-parse", "--show-toplevel")).removesuffix("\n")
    )
    commit = run_git(
        workspace_dir,
        "rev-parse",
        "--verify",
        "--quiet",
        "--end-of-options",
        f"{revision}^{{commit}}",
        revision=revision,
    )
    base_output = run_git(
        workspace_dir, "merge-base", commit.decode().strip(), "HEAD", revision=revision
    )
    base = base_output.decode().strip()
    names = run_git(
        work_tree,
        "diff",
        "--name-only",
        "--no-renames",
        "--no-ext-diff",
        "--ignore-submodules=none",
        "-z",
        base,
        "--",
    )
    names += run_git(work_tree, "ls-files", "--others", "--exclude-standard", "-z")
    return {work_tree / os.fsdecode(name) for name in names.split(b"\0") if name}


def run_git(directory: Path, *arguments: str, revision: str | None = None) -> bytes:
    """Run Git and return its output, or raise UsageError with Git's error message."""
    result = run_git_command(directory, *arguments)
    if result.is_missing:
        raise NotFoundError(
            "git", "is not on PATH, but --changed-since requires it", next="install git"
        )
    if not result.ok:
        has_explanation = result.error_output or result.failure_reason
        message = result.reason.removeprefix("fatal: ") if has_explanation else ""
        if revision is None:
            raise UsageError(
                str(directory),
                message or "git failed",
                next="omit --changed-since to build all changed plans",
            )
        cause = message or "is not a commit in this repository, or has no common ancestor with HEAD"
        raise UsageError(
            f"revision {revision!r}",
            cause,
            next="if this is a shallow clone, run git fetch --unshallow first",
        )
    return result.output


class ProgressDisplay:
    """A progress display with permanent messages and, on a terminal, a live list of builds."""

    def __init__(self, *, verbose: bool) -> None:
        self.verbose = verbose
        self.started_s = self.last_printed_s = time.monotonic()
        self.live: Live | None = None
        if supports_color(sys.stderr):
            from rich.console import Console
            from rich.live import Live

            self.live = Live(
                console=Console(stderr=True, highlight=False), auto_refresh=False, transient=True
            )
            self.live.start()

    def update(
        self, counts: Counter[State], running: Mapping[Ident, RunningPlan], now_s: float
    ) -> None:
        """Show the plans that are currently building."""
        if self.live is not None:
            from rich.text import Text

            lines = progress.format_live_status(
                counts, running, now_s, self.started_s, self.live.console.height
            )
            self.live.update(
                Text(escape_controls("\n".join(lines)), no_wrap=True, overflow="ellipsis"),
                refresh=True,
            )
        elif running and now_s - self.last_printed_s > progress.HEARTBEAT_S:
            self.show([progress.format_heartbeat(counts, running, now_s)])

    def show_result(self, result: Result, counts: Counter[State]) -> None:
        self.show(progress.format_result(result, counts, verbose=self.verbose))

    def show(self, lines: Iterable[str]) -> None:
        """Print permanent lines above the live display."""
        for line in lines:
            self.last_printed_s = time.monotonic()
            if self.live is None:
                say(line)
            else:
                from rich.text import Text

                self.live.console.print(Text(escape_controls(line)), soft_wrap=True)

    def close(self) -> None:
        if self.live is not None:
            self.live.stop()
            self.live = None
