"""The `stead set` command, which manages a project's variables and secrets.

They are stored in the application's configuration. The variable NAME has the key `env.NAME`.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from functools import partial

import click

from stead.cli.project.engine import uses_fleet_engine
from stead.cli.project.operate import connect_hosts
from stead.cli.project.options import env_option
from stead.cli.project.variable_input import (
    choose_empty_values,
    collect_values,
    refuse_bound_keys,
    require_existing_keys,
    show_changed_keys,
    show_config,
    skip_development_values,
)
from stead.files import project_directory, variables
from stead.hosts.host import map_concurrently
from stead.hosts.options import show_equivalent_command, yes_option
from stead.hosts.ring import encode_config
from stead.project.hosts import Host, Hosts
from stead.project.steps import application, claims, missing_lines, settings, states
from stead.project.steps.build import preview_package
from stead.project.steps.data import read_running_package
from stead.project.steps.rollout_progress import follow_rollout
from steadlib.cli import declare
from steadlib.cli.console import show_outcome, warn
from steadlib.cli.options import json_option
from steadlib.errors import (
    InputError,
    NotFoundError,
    ServiceError,
    UnavailableError,
)
from supervisor.base import clock
from supervisor.model.messages.config import ApplyConfig
from supervisor.model.secrets.versions import choose_next_version, name_version
lazy from stead.cli.project.setting_variables import SetArguments, run_set


@declare.command(
    "set",
    "Show or change the variables and secrets of this project",
    section=declare.Section.DEPLOY,
    affects_others=True,
    synonyms="env secret secrets",
)
@click.argument("assignments", nargs=-1, metavar="[KEY=VALUE | KEY]...")
@click.option(
    "--from",
    "file",
    metavar="FILE|-",
    help="Read KEY=VALUE lines from a .env file. All values are stored as secrets.",
)
@click.option(
    "--generate", is_flag=True, help="Generate a random value for each KEY that has no value."
)
@click.option(
    "--unset", multiple=True, metavar="KEY", help="Remove a variable or secret. Can be repeated."
)
@env_option
@yes_option
@json_option
def set_values(
    assignments: tuple[str, ...],
    file: str | None,
    unset: tuple[str, ...],
    environment: str,
    *,
    generate: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Change the application's variables and roll out the change.

    Without arguments, show the current variables. Before the first `stead up`, setting a variable
    installs Stead on the hosts in stead.toml.

    A KEY without a value is a secret. The command prompts for the value or reads it from standard
    input, and stores it encrypted. This is equivalent to running `stead config apply` on a host.

    \b
    Examples:
      stead set MAIL_FROM=shop@example.org
      stead set STRIPE_KEY
      stead set --from .env.production
    """
    if uses_fleet_engine():
        arguments = SetArguments(assignments, file, unset, generate=generate, yes=yes)
        run_set(environment, arguments, as_json=as_json)
        return
    from stead.hosts.plan_questions import record_answers  # This loads the builder.

    plain_values, secret_values, imported = collect_values(
        assignments, file, environment, generate=generate
    )
    has_values = bool(plain_values or secret_values or file)
    with connect_or_set_up(environment, has_values=has_values, yes=yes) as hosts:
        if has_values:
            skipped = find_bound_keys(hosts, {*plain_values, *secret_values}, imported)
            if file is not None:
                given = (variables.to_config_key(text.partition("=")[0]) for text in assignments)
                others = {key: imported[key] for key in imported.keys() - {*skipped, *given}}
                skipped += skip_development_values(hosts.project_dir, file, others, environment)
            for key in skipped:
                for values in (plain_values, secret_values, imported):
                    values.pop(key, None)
        empty_imported_keys = [
            key for key in imported if key not in plain_values and key not in secret_values
        ]
        checkout = project_directory.find_project(environment)
        read_config = partial(read_variables, hosts)
        plain_values |= choose_empty_values(
            checkout, read_config, plain_values, empty_imported_keys
        )
        files = [os.path.relpath(file, hosts.project_dir)] if file else []
        if not (plain_values or secret_values or unset or imported):
            if file is None:
                show_variables(hosts, as_json=as_json)
            else:
                record_answers(hosts.project_dir, hosts.project.environment, files)
                show_outcome({"changed": []}, "no variables were changed", as_json=as_json)
            return
        hosts.lock("set")
        map_concurrently(hosts.configured, Host.refresh_ring_status)
        application.require_adopted_release(hosts)
        application.await_rollout(hosts)
        missing_lines.require_data(hosts)
        require_existing_keys(hosts.project, read_config(), unset)
        if (port := plain_values.get("port", "")).isdecimal():
            claims.reject_foreign_port(hosts, claims.read_claims(hosts), int(port))
        states.record_state(hosts, command="")
        apply_changes(
            hosts, plain_values, secret_values, [variables.to_config_key(name) for name in unset]
        )
        states.record_state(hosts, "set")
        record_answers(
            hosts.project_dir, hosts.project.environment, [*plain_values, *secret_values, *files]
        )
        keys = [*plain_values, *secret_values, *unset]
        show_changed_keys(hosts.project, keys, is_running=bool(hosts.running), as_json=as_json)


def read_variables(hosts: Hosts) -> dict[str, object]:
    return settings.read_applied_config(hosts.data_host, hosts.project.group)


def find_bound_keys(hosts: Hosts, keys: set[str], imported: Mapping[str, str]) -> list[str]:
    """Return the imported keys that the plan supplies, and refuse such keys as arguments."""
    running, planned = read_running_package(hosts), preview_package(hosts.project_dir)
    # The user may be preparing a release that no longer supplies a variable.
    names = running.connections if planned.connections is None else planned.connections
    given = {key.removeprefix("env.") for key in (*keys, *imported) if key.startswith("env.")}
    bound = sorted(given.intersection(names or ()))
    refuse_bound_keys(bound, imported)
    overridden = {*(running.connections or ()), *running.process_connections}
    if ignored := sorted(given.intersection(overridden).difference(bound)):
        warn(f"connections of the deployed plan take precedence over {', '.join(ignored)}")
    return [f"env.{name}" for name in bound]


def connect_or_set_up(environment: str, *, has_values: bool, yes: bool) -> Hosts:
    """Connect to the hosts, after setting them up if a new project needs to store values."""

    def set_up() -> bool:
        from stead.project.up import Request, set_up_if_new  # This import is slow.

        request = Request(command_name="set", should_build=False, assume_yes=yes)
        return set_up_if_new(checkout, request)

    local_command = "stead config apply GROUP KEY=VALUE"
    checkout = project_directory.find_project(environment, local_command=local_command)
    try:
        hosts = connect_hosts(environment)
    except NotFoundError, UnavailableError:
        if not (has_values and set_up()):
            raise
    else:
        if hosts.project_record.hosts or not has_values:
            return hosts
        hosts.close()
        set_up()
    return connect_hosts(environment)


def apply_changes(
    hosts: Hosts,
    plain_values: Mapping[str, str],
    secret_values: Mapping[str, str],
    unset: list[str],
) -> None:
    """Apply all changes in a single rollout, so that a single rollback reverts them.

    A changed secret is stored under a new name, which keeps its old value available for a rollback.
    """
    host = hosts.running[0] if hosts.running else hosts.configured[0]
    group = hosts.project.group
    show_equivalent_command(["config", "apply", group], host.label)
    unchanged_secret_names = settings.find_unchanged_secrets(host, group, secret_values)
    version = choose_next_version(host.list_secrets(group), clock.wall())
    new_secret_names = {
        key: name_version(key, version)
        for key in secret_values
        if key not in unchanged_secret_names
    }
    references = {
        key: {"secret": f"ring:{group}/{name}"}
        for key, name in (new_secret_names | unchanged_secret_names).items()
    }
    table = variables.unflatten({**plain_values, **references})
    if not hosts.running and plain_values.get("port", "").isdecimal():
        table["port"] = int(plain_values["port"])  # No loaded package supplies the type.
    try:
        settings.store_secrets(
            hosts, host, {name: secret_values[key] for key, name in new_secret_names.items()}
        )
        with (
            application.explain_failure_or_interrupt(hosts),
            follow_rollout(hosts, host) as on_progress,
        ):
            body = encode_config(group, table)
            policy = application.choose_rollout_policy(hosts)
            request = ApplyConfig(
                group=group,
                body=body,
                unset=unset,
                policy=policy or None,
                by=hosts.user_name,
                wait_s=settings.compute_rollout_timeout_s(hosts),
            )
            host.send(request, told=on_progress)
    except InputError, ServiceError:
        # Delete the secrets that were just stored, unless the configuration refers to them.
        stored = set(new_secret_names.values()) & host.list_secrets(group).keys()
        referenced = variables.list_referenced_secrets(settings.read_applied_config(host, group))
        settings.delete_secrets(host, group, stored - referenced)
        raise
    if new_secret_names:
        unused = variables.find_unused_secrets(
            host.list_secrets(group), settings.read_applied_config(host, group)
        )
        settings.delete_secrets(host, group, unused)


def show_variables(hosts: Hosts, *, as_json: bool) -> None:
    host = hosts.running[0] if hosts.running else hosts.configured[0]
    show_equivalent_command(["config", "show", hosts.project.service], host.label)
    config = settings.read_applied_config(host, hosts.project.group)
    show_config(hosts.project, config, as_json=as_json)
