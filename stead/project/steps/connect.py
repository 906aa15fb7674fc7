"""Connect to a project's hosts, and install or upgrade Stead on them.

Each host is first surveyed with a shell script. Once Stead is installed, an agent (a `stead agent`
process) is started on the host to run the command's operations.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from hart.installed.c_library import get_host_glibc, is_older
from stead.files.project_directory import ProjectDirectory
from stead.hosts import install
from stead.hosts.build import Builder
from stead.hosts.build_source import PlanChoice
from stead.hosts.login import Login
from stead.hosts.preflight import Survey, check_host_requirements
from stead.hosts.ssh import Ssh
from stead.project.bundles import programs
from stead.project.data_rules import reject_split_data
from stead.project.hosts import Hosts
from stead.project.steps import removal
from stead.project.steps.build import (
    check_new_builder,
    check_questions,
    choose_builder,
    open_builder,
    preview_package,
    start_local_agent,
)
from stead.project_location import PROJECT_FILE
from steadlib.errors import ConflictError, UnavailableError


def connect(
    hosts: Hosts,
    checkout: ProjectDirectory,
    *,
    needs_builder: bool,
    before_new_hosts: Callable[[], None],
    may_skip_build: bool = False,
    plan_choice: PlanChoice | None = None,
) -> tuple[Builder | None, set[int]]:
    """Start an agent on every host, and return the builder and the ports in use.

    `before_new_hosts` is called after the existing hosts are connected but before anything is
    installed on new ones. It can raise an error to abort the command.
    """
    project = hosts.project
    plan_choice = plan_choice or PlanChoice()
    local_agent = start_local_agent(hosts) if needs_builder else None
    connections = hosts.log_in(project.hosts)
    require_all_reachable(hosts, checkout, connections)
    surveys = install.survey_hosts(connections)
    for ssh, survey in surveys.items():
        check_host_requirements(ssh.login, survey, runs_services=True, web=bool(project.domains))
    # The reverse proxy's ports count as used even before it runs.
    ports = {80, 443}.union(*(survey.listening_ports for survey in surveys.values()))
    builder_ssh = connect_builder(hosts, surveys) if needs_builder else None
    reject_mixed_architectures(surveys)
    existing_connections = [ssh for ssh in connections if surveys[ssh].stead_release]
    new_connections = [ssh for ssh in connections if ssh not in existing_connections]
    if new_connections and needs_builder and not may_skip_build and not plan_choice.changes_plan:
        reject_split_data(project, preview_package(hosts.project_dir))
    if builder_ssh and not may_skip_build and not surveys[builder_ssh].stead_release:
        architecture = surveys[builder_ssh].cpu_architecture
        check_new_builder(builder_ssh, architecture, hosts.project_dir, plan_choice)
    archives = programs.plan_installs(hosts, surveys, connections)
    glibc_by_host = {ssh.login: surveys[ssh].glibc for ssh in connections if surveys[ssh].glibc}
    builder = None
    builds_locally = needs_builder and builder_ssh is None and not may_skip_build
    if needs_builder and not may_skip_build and not existing_connections:
        if builds_locally:
            builder = open_builder(hosts, None, glibc_by_host, plan_choice, local_agent)
            builder.prepare_plan()
        try:
            check_questions(hosts, plan_choice)
        except ConflictError:
            if not checkout.previous_hosts:
                checkout.save()  # The advice includes `stead set`, which needs the hosts.
            raise
    if builds_locally and archives and has_newer_glibc(glibc_by_host):
        # The hosts may refuse the package, so find that out before anything is installed there.
        builder = builder or open_builder(hosts, None, glibc_by_host, plan_choice, local_agent)
        builder.build_application()
    install.install(
        {ssh: archive for ssh, archive in archives.items() if ssh in existing_connections}
    )
    start_agents_or_raise(hosts, existing_connections)
    if existing_connections and new_connections:
        before_new_hosts()
    install.install(
        {ssh: archive for ssh, archive in archives.items() if ssh not in existing_connections}
    )
    start_agents_or_raise(hosts, new_connections)
    # Restore the order of stead.toml, in which the first host is the default data host.
    hosts.configured.sort(key=lambda host: connections.index(host.ssh))
    if needs_builder and builder is None:
        builder = open_builder(hosts, builder_ssh, glibc_by_host, plan_choice, local_agent)
    return builder, ports


def has_newer_glibc(glibc_by_host: Mapping[Login, str]) -> bool:
    """Return whether this machine has a newer glibc than one of the hosts."""
    return any(is_older(version, get_host_glibc() or "") for version in glibc_by_host.values())


def require_all_reachable(
    hosts: Hosts, checkout: ProjectDirectory, connections: Sequence[Ssh]
) -> None:
    """Raise the first login error, if any, with advice on replacing a host that has been lost."""
    project = hosts.project
    for login, error in hosts.unreachable.items():
        is_new_host = checkout.is_changed and login not in checkout.previous_hosts
        if isinstance(error, UnavailableError) and connections and not is_new_host:
            reachable = [ssh.login for ssh in connections]
            # The command must also name the hosts that are being removed just now.
            lost = [host for host in checkout.previous_hosts or [login] if host not in reachable]
            host_options = "".join(f" --host {host}" for host in reachable)
            error.next += (
                f"; if the host is permanently lost: {project.format_command('host remove')} "
                f"{' '.join(map(str, lost))}; or, if it stored the data: "
                f"{project.format_command('restore')}{host_options}"
            )
        raise error


def connect_builder(hosts: Hosts, surveys: dict[Ssh, Survey]) -> Ssh | None:
    """Connect to the build host and add it to `surveys`. Return None for a local build."""
    architecture = min(survey.cpu_architecture for survey in surveys.values())
    login = choose_builder(hosts.project, architecture)
    if login is None:
        return None
    for ssh in surveys:
        if ssh.login == login:
            return ssh
    connections = hosts.log_in([login])
    if not connections:
        raise hosts.unreachable[login]
    remote = connections[0]
    surveys |= install.survey_hosts([remote])
    check_host_requirements(login, surveys[remote], runs_services=False, web=False)
    return remote


def reject_mixed_architectures(surveys: Mapping[Ssh, Survey]) -> None:
    if len({survey.cpu_architecture for survey in surveys.values()}) > 1:
        architectures = ", ".join(
            f"{ssh.login.label}: {survey.cpu_architecture}" for ssh, survey in surveys.items()
        )
        raise ConflictError(
            "the hosts",
            f"have different CPU architectures ({architectures})",
            next=f"list only hosts with the same architecture in {PROJECT_FILE}",
        )


def start_agents_or_raise(hosts: Hosts, connections: Sequence[Ssh]) -> None:
    hosts.start_agents(connections)
    for error in hosts.unreachable.values():
        raise error


def connect_former_hosts(hosts: Hosts, previous: Sequence[Login], *, is_restore: bool) -> None:
    """Connect to the hosts that are leaving the project, and upgrade Stead on them too."""
    removal.start_agents_on_former_hosts(hosts, previous, is_restore=is_restore)
    surveys = install.survey_hosts([host.ssh for host in hosts.leaving])
    archives = programs.plan_installs(hosts, surveys)
    if archives:
        install.install(archives)
        # The running agents are still the old version, so restart them.
        outdated = [host for host in hosts.leaving if host.ssh in archives]
        for host in outdated:
            host.close()
            hosts.leaving.remove(host)
        hosts.start_agents([host.ssh for host in outdated], leaving=True)
