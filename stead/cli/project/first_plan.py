"""Generate the plan of a new project and review its omissions, before any host is changed."""

from __future__ import annotations

import re
from pathlib import Path

from msgspec.structs import replace

from hart.target import Target
from stead.apply.packages.build_machines import BuildMachines
from stead.apply.packages.building import BuildJob
from stead.apply.packages.releases import BuildOptions
from stead.files.project_directory import ProjectDirectory
from stead.hosts.build import can_build_locally
from stead.hosts.build_source import PlanChoice
from stead.hosts.plan_files import PLAN_PATHS, read_plan_outline
from stead.hosts.ssh import Ssh
from stead.targets.ssh.connections import Connections
from steadlib.errors import ConflictError

# This loads much of the builder.
lazy from stead.hosts.local_image import check_engine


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
    elif not fleet.builder:
        ssh = connections.log_in(connections.usable[0])
        check_new_builder(ssh, Target.parse(target), checkout.path, builds.choice)
    try:
        job.check_plan(checkout.path, builds.accepted)
    except ConflictError:
        if not checkout.previous_hosts:
            checkout.save()  # The advice includes `stead set`, which needs the hosts.
        raise
    return builds


def check_new_builder(ssh: Ssh, target: Target, directory: Path, choice: PlanChoice) -> None:
    """Refuse a Dockerfile that no machine can build. A new build host has no image to reuse."""
    if choice.image:
        path = directory / choice.image
        name_match = re.search(r"(?i)(?:docker|container)file(?!.*\.(?:tar|tgz|oci))", path.name)
        is_chosen = bool(name_match) and path.is_file()
    else:
        is_chosen = bool(read_plan_outline(directory).image.dockerfile)
    has_plan = any((directory / name).exists() for name in PLAN_PATHS)
    if not choice.native and (is_chosen or not (has_plan or choice.image)):
        check_engine(ssh, directory, target, is_chosen=is_chosen)
