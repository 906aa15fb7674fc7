"""Carry out `stead set` with the ring of a project, whose hosts it sets up if they are new."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, redirect_stdout, suppress

from msgspec import Struct
from msgspec.structs import replace

from stead.apply.packages.releases import BuildOptions
from stead.apply.target import Target
from stead.cli.project import connecting, variable_input
from stead.cli.project.deploying import build_options
from stead.cli.project.variable_store import Changes, VariableStore
from stead.files import variables
from stead.files.project_directory import ProjectDirectory, find_project
from stead.files.project_translation import Circumstances, translate
from stead.hosts.plan_files import read_plan_outline
from stead.hosts.plan_questions import record_answers
from stead.plan.configuration import read_config
from stead.targets.ssh.apply import open_target
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.setup import Setup
from steadlib.cli.console import say, show_outcome
from steadlib.errors import NotFoundError, ServiceError, UnavailableError
from steadlib.limits import FLEET_WAIT_S
from supervisor.fleet.messages import AwaitFleet


class SetArguments(Struct, frozen=True):
    assignments: tuple[str, ...]
    file: str | None
    unset: tuple[str, ...]
    generate: bool
    yes: bool


def run_set(environment: str, arguments: SetArguments, *, as_json: bool) -> None:
    checkout = find_project(environment, local_command="stead config apply GROUP KEY=VALUE")
    project, file = checkout.project, arguments.file
    if not (arguments.assignments or arguments.unset or file):
        with connecting.open_ring(checkout) as (_, _, state):
            config = read_config(state.get_group(project.group))
        variable_input.show_config(project, config, as_json=as_json)
        return
    plain, secrets, imported = variable_input.collect_values(
        arguments.assignments, file, environment, generate=arguments.generate
    )
    for key in list_skipped_keys(checkout, arguments, {*plain, *secrets}, imported):
        for values in (plain, secrets, imported):
            values.pop(key, None)
    with open_store(checkout, arguments) as store:
        empty_keys = [key for key in imported if key not in plain and key not in secrets]
        plain |= variable_input.choose_empty_values(checkout, store.read_config, plain, empty_keys)
        variable_input.require_existing_keys(project, store.read_config(), arguments.unset)
        if changed := [*plain, *secrets, *arguments.unset]:
            unset = tuple(map(variables.to_config_key, arguments.unset))
            store.change(Changes(plain=plain, secrets=secrets, unset=unset))
    files = [os.path.relpath(file, checkout.path)] if file else []
    record_answers(checkout.path, project.environment, [*plain, *secrets, *files])
    if changed:
        is_running = store.is_running
        variable_input.show_changed_keys(project, changed, is_running=is_running, as_json=as_json)
    else:
        show_outcome({"changed": []}, "no variables were changed", as_json=as_json)


def list_skipped_keys(
    checkout: ProjectDirectory, arguments: SetArguments, keys: set[str], imported: Mapping[str, str]
) -> list[str]:
    """Return the imported keys that the plan supplies, or whose values are unfit for production."""
    connections = read_plan_outline(checkout.path).connections or {}
    bound = sorted(name for name in connections if f"env.{name}" in {*keys, *imported})
    variable_input.refuse_bound_keys(bound, imported)
    skipped = [f"env.{name}" for name in bound]
    if arguments.file is None:
        return skipped
    given = (variables.to_config_key(text.partition("=")[0]) for text in arguments.assignments)
    others = {key: imported[key] for key in imported.keys() - {*skipped, *given}}
    return skipped + variable_input.skip_development_values(
        checkout.path, arguments.file, others, checkout.project.environment
    )


@contextmanager
def open_store(checkout: ProjectDirectory, arguments: SetArguments) -> Iterator[VariableStore]:
    """Yield the variables once any earlier change has ended, which a failure would undo too."""
    with ExitStack() as cleanup:
        try:
            opened = cleanup.enter_context(connecting.open_project(checkout))
        except NotFoundError, UnavailableError:
            opened = None
        if opened is not None:
            ring, state = opened.ring, opened.state
        elif arguments.assignments or arguments.file:
            yield cleanup.enter_context(set_up_hosts(checkout, assume_yes=arguments.yes))
            return
        else:  # Removing a variable is no reason to install anything.
            _, ring, state = cleanup.enter_context(connecting.open_ring(checkout))
        is_running = bool(state.get_group(checkout.project.group).serving)
        if is_running and any(not change.has_failed for change in state.fleet.open_changes):
            say("waiting for an earlier change")
            with suppress(ServiceError):
                ring.send(AwaitFleet(revision=state.fleet.revision, wait_s=FLEET_WAIT_S))
            state = ring.fetch_state()
        yield VariableStore(checkout, ring, state)


@contextmanager
def set_up_hosts(checkout: ProjectDirectory, *, assume_yes: bool) -> Iterator[VariableStore]:
    options = build_options(BuildOptions(), yes=assume_yes)
    with Connections(translate(checkout.project, checkout.path, Circumstances())) as connections:
        with redirect_stdout(sys.stderr):
            connections.command_title = f"`stead set` of {checkout.project.service}"
            ring_name = connecting.find_ring_name(connections)
            connections.fleet = replace(connections.fleet, name=ring_name)
            setup = Setup(connections, assume_yes=assume_yes)
            target = open_target(setup, options, store_ring_key=None)
        assert isinstance(target, Target)  # Only a dry run has none.
        state = target.ring.fetch_state()
        yield VariableStore(checkout, target.ring, state, target.setup.member_ids.values())
