"""Prepare the build of one service's plan, with the builder that projects use.

The builder works through an *agent*, a process on this machine or on one that is reached over SSH.

A *target* is a platform such as `x86_64-linux`. A plan is either a directory of the user's, or
*shipped* with Stead, like `postgresql`.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from msgspec import Struct

from builder.execution.faults import Fault
from hart.keys.format import parse_key
from stead.apply.packages.build_machines import Archives, BuildMachines
from stead.clones import get_deployer_name
from stead.environments import format_project_command
from stead.files.fleet_file import FleetFile
from stead.hosts.build import Builder
from stead.hosts.build_source import BuildSource, PlanChoice
from stead.hosts.login import Login
from stead.hosts.operations import ListArtifacts, ReadFile
from stead.hosts.plan_files import flatten
from stead.hosts.plan_questions import require_answers
from stead.plan.build_records import DeployerKey
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.status_types import HostSystem

SSH_ADVICE: Final = 'set builder = "{login}" in [fleet]'
CONFIG_ADVICE: Final = "add to the service's [config] table:"
AWS_ADVICE: Final = 'in [fleet], set aws.image = "ubuntu", or a builder with an older system'


class BuildJob(Struct, frozen=True):
    """The build of a service for a target.

    `hosts` has the service's hosts, by their names in [hosts]. `held_packages` are dependencies
    that must keep their version, such as the ICU library of a running PostgreSQL.
    """

    fleet: FleetFile
    machines: BuildMachines
    service: str
    target: str
    hosts: Mapping[str, HostSystem]
    held_packages: tuple[str, ...] = ()
    choice: PlanChoice = PlanChoice()
    stored_keys: tuple[str, ...] = ()  # The configuration keys that `stead set` has stored.

    def open_builder(
        self, accepted: Sequence[str], ignored_sources: Iterable[str], *, sandbox: bool
    ) -> Builder:
        """Return a builder for the plan, on a machine that can build for the target.

        A generated plan lists the parts of the application that it omits. The build is refused
        until the file provides them, or the user has `accepted` them with `--accept`. So is
        a build with a fault. A remote machine gets the `ignored_sources` too.
        """
        fleet, directory = self.fleet, self._provide_directory()
        source = BuildSource(
            origin=fleet.origin,
            name=f"{fleet.origin}.{self.service}",
            directory=directory,
            user_name=get_deployer_name(fleet.directory),
            depot_url=self.machines.depot_url,
            has_chosen_builder=bool(fleet.builder),
            glibc_by_host={
                Login.parse(host): system.glibc
                for host, system in self.hosts.items()
                if system.glibc
            },
            glibc_advice=self._advise_on_glibc(),
            sandbox=sandbox,
            is_brief=True,
            refused_faults=tuple(fault for fault in Fault if {fault, "all"}.isdisjoint(accepted)),
            provided_keys=tuple(self._list_provided_keys()),
            service_group=str(fleet.services[self.service].spec.service_group),
            ignored_sources=tuple(name for name in ignored_sources if not name.startswith("../")),
            held_packages=self.held_packages,
            check_plan=partial(self.check_plan, directory, accepted),
        )
        return Builder(
            self.machines.open_builder(self.target, list(self.hosts)), source, self.choice
        )

    def check_plan(self, directory: Path, accepted: Sequence[str]) -> None:
        """Raise ConflictError if a generated plan has an omission that is not `accepted`."""
        is_project = self.fleet.owner != FLEET_FILE
        require_answers(
            directory,
            self.fleet.environment,
            accepted,
            command=self._format("up") if is_project else "stead apply fleet.toml",
            set_command=self._format("set") if is_project else CONFIG_ADVICE,
            provided_keys=self._list_provided_keys(),
        )

    def _format(self, command: str) -> str:
        return format_project_command(command, self.fleet.environment)

    def _advise_on_glibc(self) -> str:
        if self.fleet.owner != FLEET_FILE:
            return f"run: {self._format('up')} --builder {{login}}"
        return SSH_ADVICE if self.fleet.hosts or not self.fleet.aws_roles else AWS_ADVICE

    def build(self, builder: Builder, *, force: bool) -> str:
        """Build the service's plan, and return the release."""
        plan = self.fleet.plans[self.service]
        # The builder first fills in this shipped plan, as with the version of `postgresql@17`.
        if plan.is_included:
            return builder.build_included_plan(plan.text, force=force)
        return builder.build_application(force=force)

    def _list_provided_keys(self) -> list[str]:
        """Return the configuration keys that the file sets for the service, secrets included."""
        group = self.fleet.services[self.service].spec.service_group
        secret_keys = [key.key for key in self.fleet.secret_keys if key.group == str(group)]
        stated = flatten(self.fleet.desired.config.get(group, {}))
        return [*secret_keys, *(key for key, _ in stated), *self.stored_keys]

    def _provide_directory(self) -> Path:
        """Return the plan's directory. A shipped plan is copied, because a build may edit it."""
        plan = self.fleet.plans[self.service]
        if not plan.is_shipped:
            return plan.directory
        parent = self.machines.cleanup.enter_context(TemporaryDirectory(prefix="stead-plan-"))
        return shutil.copytree(plan.directory, Path(parent, plan.text))

    def read_result(
        self, builder: Builder, release: str
    ) -> tuple[Archives, dict[str, DeployerKey]]:
        """Return a release's archives, and the public keys that have signed them by name."""
        agent, owner = builder.agent, get_deployer_name(self.fleet.directory)
        artifacts = agent.call(ListArtifacts(ident=release, folder=builder.artifacts_dir))
        keys = {}
        for name in {artifact.key for artifact in artifacts}:
            chunks: list[bytes] = []
            agent.call(ReadFile(f"{builder.keys_dir}/{name}.pub"), sink=chunks.append)
            keys[name] = DeployerKey(parse_key(b"".join(chunks)).text(), owner)
        return Archives(agent, artifacts), keys
