"""Generate the plan of a new project and review its omissions, before any host is changed."""

from __future__ import annotations

from msgspec.structs import replace

from stead.apply.packages.build_machines import BuildMachines
from stead.apply.packages.building import BuildJob
from stead.apply.packages.releases import BuildOptions
from stead.files.project_directory import ProjectDirectory
from stead.hosts.build import can_build_locally
from stead.targets.ssh.connections import Connections
from steadlib.errors import ConflictError


def review_first_plan(
    checkout: ProjectDirectory, connections: Connections, builds: BuildOptions
) -> BuildOptions:
    """Raise ConflictError if an omission remains, and return the options for the build.

    If a host has Stead, its variables may resolve an omission, so the review waits for the build.
    """
    if connections.ring_name:
        return builds
    systems = [connections.survey(entry).system for entry in connections.usable]
    if any(system.stead_release for system in systems):
        return builds
    fleet, architecture = connections.fleet, min(system.cpu_architecture for system in systems)
    machines = BuildMachines(fleet=fleet, cleanup=connections)
    service, target = checkout.project.service, f"{architecture}-linux"
    job = BuildJob(fleet, machines, service, target, hosts={}, choice=builds.choice)
    if can_build_locally(architecture) and not fleet.builder:
        job.open_builder(builds.accepted, (), sandbox=builds.sandbox).prepare_plan()
        # The plan has the image now, whose tag must not be resolved again.
        builds = replace(builds, choice=builds.choice._replace(image="", native=False))
    try:
        job.check_plan(checkout.path, builds.accepted)
    except ConflictError:
        if not checkout.previous_hosts:
            checkout.save()  # The advice includes `stead set`, which needs the hosts.
        raise
    return builds
