"""Provide the PostgreSQL release that has a project's version and extensions."""

from __future__ import annotations

from hart.ident import Ident
from hart.runtime.postgresql_variant import (
    POSTGRESQL,
    Variant,
    read_declared_variant,
    require_supported,
)
from hart.version import ident_key
from stead.hosts.build import Builder
from stead.project import postgresql_rules
from stead.project.agent_protocol.database_operations import DescribePostgresql, FindReleaseForData
from stead.project.agent_protocol.operations import GetInventory
from stead.project.agent_protocol.replies import Package
from stead.project.hosts import Hosts
from stead.project.steps import packages
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import warn


def choose_variant(hosts: Hosts, package: Package) -> Variant:
    """Return the variant for a new server. The version in stead.toml overrides the plan's."""
    return hosts.project.postgresql.complete(read_declared_variant(package.defaults))


def install_variant(hosts: Hosts, builder: Builder, variant: Variant) -> str:
    release = builder.build_package(variant.plan_name)
    packages.copy_from_builder(hosts, builder, release, [hosts.data_host])
    return release


def provide_release(hosts: Hosts, builder: Builder, package: Package) -> str:
    """Return the release for a server that is not loaded, and build it unless there is data."""
    project = hosts.project
    request = FindReleaseForData(f"{project.service}-{POSTGRESQL}", f"{project.name}/{POSTGRESQL}")
    if release := hosts.data_host.call(request):
        return release
    variant = require_supported(
        choose_variant(hosts, package), "[postgresql] in habitat/default.toml"
    )
    return install_variant(hosts, builder, variant)


def choose_for_restore(hosts: Hosts, builder: Builder | None, release: str) -> str:
    """Return `release` if it satisfies stead.toml, or else find or build one that does."""
    if hosts.project.postgresql == Variant():
        return release
    current = hosts.data_host.call(DescribePostgresql(release)).variant
    if (target := postgresql_rules.choose_target(hosts.project, current)) == current:
        return release
    installed = hosts.data_host.call(GetInventory()).installed
    for ident in sorted(map(Ident.parse, installed), key=ident_key, reverse=True):
        is_server = ident.family == Ident.parse(release).family
        if is_server and hosts.data_host.call(DescribePostgresql(str(ident))).variant.satisfies(
            target
        ):
            return str(ident)
    assert builder is not None
    return install_variant(hosts, builder, target)


def warn_about_mismatch(hosts: Hosts, package: Package) -> None:
    """Warn if the server lacks a version or an extension that this command has not applied."""
    project, host = hosts.project, hosts.data_host
    if (wanted := choose_variant(hosts, package)) == Variant():
        return
    host.refresh_services()
    row = host.services.get(f"{project.service}-{POSTGRESQL}")
    if row is None or not row.release:
        if project.postgresql != Variant():
            warn(
                f"{PROJECT_FILE} asks for {project.postgresql}, but {project.service} has no such "
                f"server; next: {project.format_command('up')} --database {POSTGRESQL}"
            )
    else:
        current = host.call(DescribePostgresql(row.release)).variant
        if not current.satisfies(wanted):
            warn(
                f"{row.service} runs {current}, but the project asks for {wanted}; next: state "
                f"postgresql-version and postgresql-extensions in {PROJECT_FILE}, and run "
                f"{project.format_command('up')}"
            )
