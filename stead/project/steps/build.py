"""Choose the machine that builds a project, and check its plan before the build."""

from __future__ import annotations

import platform
import re
from collections.abc import Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path

from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.local_files import find_data_paths
from hart.target import Target
from hart.toml import loads
from stead.files.project_file import Project
from stead.hosts.build import Builder, can_build_locally
from stead.hosts.build_source import BuildSource, PlanChoice
from stead.hosts.connection import Agent
from stead.hosts.login import Login
from stead.hosts.operations import OpenWorkplace
from stead.hosts.plan_files import PLAN_PATHS, flatten, read_plan_outline
from stead.hosts.ssh import Ssh
from stead.project.agent_protocol.replies import Package
from stead.project.hosts import Hosts
from stead.project.steps.settings import read_applied_config
from steadlib.errors import FormatError, NotFoundError, UnavailableError
from steadlib.files import read_text
from steadlib.limits import TOML_MAX


def choose_builder(project: Project, architecture: str) -> Login | None:
    """Return the host that builds for an architecture, or None to build locally."""
    if project.builder:
        return project.builder
    return None if can_build_locally(architecture) else project.hosts[0]


def start_local_agent(hosts: Hosts) -> Future[Agent] | None:
    """Start this machine's agent in the background, if the project will probably be built here."""
    if choose_builder(hosts.project, platform.machine()) is not None:
        return None
    cleanup = hosts.enter_context(ExitStack())

    def start() -> Agent:
        agent = cleanup.enter_context(closing(Agent(None, as_root=False)))
        agent.call(OpenWorkplace(""))  # This makes the agent import its operations.
        return agent

    return hosts.enter_context(ThreadPoolExecutor(1)).submit(start)


def open_builder(
    hosts: Hosts,
    ssh: Ssh | None,
    glibc_by_host: Mapping[Login, str] | None = None,
    choice: PlanChoice | None = None,
    local_agent: Future[Agent] | None = None,
) -> Builder:
    """Return the project's builder, which is this machine if `ssh` is None."""
    project, choice = hosts.project, choice or PlanChoice()
    if ssh is None and local_agent is not None:
        agent = local_agent.result()
    else:
        agent = Agent(ssh, as_root=False)
        hosts.callback(agent.close)  # Close the agent together with those on the hosts.
    source = BuildSource(
        origin=project.name,
        name=project.service,
        directory=hosts.project_dir,
        user_name=hosts.user_name,
        depot_url=project.depot_url,
        has_chosen_builder=bool(project.builder),
        glibc_by_host=glibc_by_host or {},
        glibc_advice=f"run: {project.format_command('up')} --builder {{login}}",
        check_plan=partial(check_questions, hosts, choice),
    )
    return Builder(agent, source, choice)


def check_questions(hosts: Hosts, choice: PlanChoice) -> None:
    project, project_dir = hosts.project, hosts.project_dir
    if (project_dir / "habitat/questions.toml").exists():
        from stead.hosts.plan_questions import require_answers  # Few deployments need this.

        require_answers(
            project_dir,
            project.environment,
            choice.accepted,
            command=project.format_command("up"),
            set_command=project.format_command("set"),
            read_host_keys=partial(_read_configured_keys, hosts),
        )


def _read_configured_keys(hosts: Hosts) -> list[str]:
    """Return the keys that `stead set` has stored, or none if no host can tell."""
    if hosts.configured and hosts.project_record.hosts:
        with suppress(NotFoundError, UnavailableError):
            config = read_applied_config(hosts.data_host, hosts.project.group)
            return [key for key, _ in flatten(config)]
    return []


def check_new_builder(ssh: Ssh, architecture: str, project_dir: Path, choice: PlanChoice) -> None:
    """Refuse a Dockerfile that no machine can build. A new build host has no image to reuse."""
    if choice.image:
        path = project_dir / choice.image
        name_match = re.search(r"(?i)(?:docker|container)file(?!.*\.(?:tar|tgz|oci))", path.name)
        is_chosen = bool(name_match) and path.is_file()
    else:
        is_chosen = bool(read_plan_outline(project_dir).image.dockerfile)
    has_plan = any((project_dir / name).exists() for name in PLAN_PATHS)
    if not choice.native and (is_chosen or not (has_plan or choice.image)):
        from stead.hosts.local_image import check_engine  # This loads much of the builder.

        check_engine(ssh, project_dir, Target.parse(f"{architecture}-linux"), is_chosen=is_chosen)


def _read_defaults(directory: Path) -> dict[str, object]:
    plan = next(filter(Path.exists, (directory / name for name in PLAN_PATHS)), None)
    if plan and (path := plan.with_name("default.toml")).exists():
        with suppress(FormatError):  # The build reports an invalid file.
            return loads(read_text(path, limit=TOML_MAX), thing=str(path))
    return {}


def preview_package(directory: Path) -> Package:
    """Return the binds and the data that plan.toml declares. The package may have more data."""
    plan = read_plan_outline(directory)
    values = "\n".join((plan.connections or {}).values())
    sources = {target.partition(":")[0] for target in plan.image.hosts.values()}
    sources.update(re.findall(r"(?m)(?:^|\{)(\w+)\.\w+(?:\}|$)", values))
    implied = sorted(sources & BACKING_SERVICES.keys())
    return Package(
        binds=list(dict.fromkeys([*plan.binds, *plan.binds_optional, *implied])),
        connections=None if plan.connections is None else list(plan.connections),
        defaults=_read_defaults(directory),
        data=[*plan.service.data, *plan.image.volumes, *plan.image.data_files],
        data_paths=find_data_paths([plan.service.setup, plan.service.run]),
    )
