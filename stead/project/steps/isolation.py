"""Convert a project's running servers when its `isolate` setting changes.

The application is converted with its other load options, one host at a time.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from stead.hosts import running_jobs
from stead.hosts.build import Builder
from stead.missing_lines import MissingLine
from stead.project import desired_state, job_scopes
from stead.project.hosts import Host, Hosts
from stead.project.steps import refresh
from steadlib.errors import ConflictError, ServiceError
from supervisor.model.messages.service import LoadOptions, LoadService
from supervisor.model.spec.spec import ServiceSpec

READY_TIMEOUT_S: Final = 300
MARIADB: Final = "mariadb"


def find_servers_to_convert(hosts: Hosts) -> list[ServiceSpec]:
    """Return the loaded servers whose isolation differs from that of the project."""
    names = set(refresh.list_server_names(hosts)) & hosts.data_host.services.keys()
    # Without the setting, an operator's own choice for a server is left alone.
    if not names or (hosts.project.isolate is None and not hosts.is_isolated):
        return []
    specs = hosts.data_host.read_specs()
    return [specs[name] for name in sorted(names) if specs[name].isolate != hosts.is_isolated]


def find_isolation_lines(hosts: Hosts) -> Iterator[MissingLine]:
    """Yield a line if a project runs without isolation, and the user has not decided on that."""
    if hosts.project.isolate is None and not hosts.is_isolated:
        yield MissingLine(
            line="isolate = true",
            reason=f"{hosts.project.service} is not isolated, so other services can read its data "
            "and secrets, but isolation restarts its databases and hides its files in /tmp",
            alternative="isolate = false to keep it as it is",
        )


def plan_restarts(hosts: Hosts) -> list[str]:
    user = "its own user" if hosts.is_isolated else "the shared user"
    plan = []
    for spec in find_servers_to_convert(hosts):
        server = f"{spec.name} on {hosts.data_host.label}"
        if spec.ident.name == MARIADB:
            plan.append(f"rebuild and restart {server}, which may upgrade MariaDB permanently")
        plan.append(f"restart {server} as {user}, which closes its connections")
    return plan


def convert_servers(hosts: Hosts, builder: Builder | None) -> None:
    """Restart each server whose isolation changes. If that fails, restore its previous setting."""
    host = hosts.data_host
    for spec in find_servers_to_convert(hosts):
        options = desired_state.build_server_options(
            hosts.project, spec.name, isolate=hosts.is_isolated
        )
        options.publish = [*map(str, spec.publish), *(options.publish or ())] or None
        if spec.ident.name == MARIADB:
            _rebuild_mariadb(hosts, builder, spec)
        running_jobs.finish(job_scopes.select_project(hosts))
        host.say(f"restarting {spec.name} as another user")
        try:
            _reload(host, spec, options)
        except ServiceError:
            with suppress(ServiceError):  # Report the original error.
                _reload(host, spec, LoadOptions(name=spec.name, isolate=spec.isolate))
            raise
        host.refresh_services()


def _reload(host: Host, spec: ServiceSpec, options: LoadOptions) -> None:
    wait_s = READY_TIMEOUT_S if spec.should_run else 0
    ident = host.services[spec.name].ident or str(spec.ident)  # A rebuild may have unpinned it.
    host.send(LoadService(ident=ident, options=options, force=True, wait_s=wait_s))


def _rebuild_mariadb(hosts: Hosts, builder: Builder | None, spec: ServiceSpec) -> None:
    """Switch to a current package, because older ones admit only the server's first user."""
    if builder is None:
        raise ConflictError(
            spec.name,
            "must be rebuilt before its user can change",
            next=hosts.project.format_command("up"),
        )
    release = builder.build_package(MARIADB)
    if release != hosts.data_host.services[spec.name].release:
        refresh.restart_server(hosts, builder, spec.name, release)
