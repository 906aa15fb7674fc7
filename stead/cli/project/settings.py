"""The `stead set` command, which manages a project's variables and secrets.

They are stored in the application's configuration. The variable NAME has the key `env.NAME`.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from getpass import getpass
from pathlib import Path
from typing import Final

import click

from hart.config.secret_generation import generate_secret
from stead.cli.project.operate import connect_hosts
from stead.cli.project.options import env_option
from stead.environments import format_project_command
from stead.files import project_directory
from stead.hosts.host import map_concurrently
from stead.hosts.options import show_equivalent_command, yes_option
from stead.hosts.plan_files import PLAN_PATHS
from stead.hosts.ring import encode_config
from stead.hosts.ssh import is_interactive
from stead.project.configuration import variables
from stead.project.configuration.development_values import find_unfit
from stead.project.hosts import Host, Hosts
from stead.project.steps import application, claims, missing_lines, settings, states
from stead.project.steps.build import preview_package
from stead.project.steps.data import read_running_package
from stead.project.steps.rollout_progress import follow_rollout
from stead.project_location import PROJECT_FILE
from steadlib.cli import declare
from steadlib.cli.console import show_outcome, show_rows, warn
from steadlib.cli.file_arguments import read_argument_bytes, read_argument_text
from steadlib.cli.options import json_option
from steadlib.errors import (
    ConfigError,
    InputError,
    NotFoundError,
    ServiceError,
    UnavailableError,
    UsageError,
)
from steadlib.files import read_text
from steadlib.limits import PLAN_MAX, SECRET_MAX, TOML_MAX
from steadlib.spelling import did_you_mean
from steadlib.text import decode_secret_input
from supervisor.base import clock
from supervisor.model.messages.config import ApplyConfig
from supervisor.model.secrets.stored_form import encode_secret
from supervisor.model.secrets.versions import choose_next_version, name_version

# The maximum number of names in the final message. The --json output lists all of them.
LISTED_NAMES_MAX: Final = 20
# Plans written by older versions of `stead plan init` export variables with this template, which
# skips empty values.
SKIP_EMPTY_TEMPLATE: Final = "{{#if this}}export {{sh @key}}={{sh this}}; {{/if}}"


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
        plain_values |= choose_empty_values(hosts, plain_values, empty_imported_keys)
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
        require_existing_keys(hosts, unset)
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
        show_changed_keys(hosts, [*plain_values, *secret_values, *unset], as_json=as_json)


def find_bound_keys(hosts: Hosts, keys: set[str], imported: Mapping[str, str]) -> list[str]:
    """Return the imported keys that the plan supplies, and refuse such keys as arguments."""
    running, planned = read_running_package(hosts), preview_package(hosts.project_dir)
    # The user may be preparing a release that no longer supplies a variable.
    names = running.connections if planned.connections is None else planned.connections
    given = {key.removeprefix("env.") for key in (*keys, *imported) if key.startswith("env.")}
    bound = sorted(given.intersection(names or ()))
    if refused := [name for name in bound if f"env.{name}" not in imported]:
        raise ConfigError(
            ", ".join(refused),
            "cannot be set, because [connections] in the plan supplies the value",
            next="change that line and deploy; or remove it, and run this command again",
        )
    if bound:
        warn(f"skipped {', '.join(bound)}, which [connections] in the plan supplies")
    overridden = {*(running.connections or ()), *running.process_connections}
    if ignored := sorted(given.intersection(overridden).difference(bound)):
        warn(f"connections of the deployed plan take precedence over {', '.join(ignored)}")
    return [f"env.{name}" for name in bound]


def skip_development_values(
    project_dir: Path, file: str, imported: Mapping[str, str], environment: str
) -> list[str]:
    """Warn about unfit values. Return their keys if the file is imported on Stead's advice."""
    from stead.hosts.plan_questions import asks_for  # This loads the builder.

    keys = sorted(find_unfit(imported, Path(file).parent))
    if not keys:
        return []
    names = ", ".join(key.removeprefix("env.") for key in keys)
    problem = f"the file has development or example values for {names}"
    if asks_for(project_dir, os.path.relpath(file, project_dir)):
        command = format_project_command("set NAME", environment)
        warn(f"{problem}, so these are skipped; if you need one: {command}")
        return keys
    command = format_project_command("set --unset NAME", environment)
    warn(f"{problem}; to remove one: {command}")
    return []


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


def collect_values(
    assignments: Sequence[str], file: str | None, environment: str, *, generate: bool
) -> tuple[dict[str, str], dict[str, str], dict[str, str]]:
    """Collect and validate the new values from the command line, the prompts and a .env file.

    Return the plain values, the encoded secrets and the file's values, each by configuration key.
    The secrets include the file's nonempty values.
    """
    plain_values, secret_values, prompted_keys = variables.classify_assignments(
        assignments, environment
    )
    for key in secret_values:
        warn(
            f"{key} is stored as a secret, but its value may be in your shell history; "
            "next time, pass only the name and enter the value at the prompt"
        )
    stdin_reads = len(prompted_keys) + (1 if file == "-" else 0)
    if stdin_reads > 1 and not generate and not is_interactive():
        raise UsageError(
            "standard input",
            "can provide the value of only one secret",
            next=format_project_command("set --from FILE", environment),
        )
    imported = read_env_file(file) if file is not None else {}
    if (
        "env.DATABASE_URL" in imported
        and project_directory.find_project(environment).project.database
    ):
        del imported["env.DATABASE_URL"]
        warn(
            "skipped DATABASE_URL, which points to the project's own database. "
            f"To use a different database, remove `database` from {PROJECT_FILE}"
        )
    secret_values |= {key: value for key, value in imported.items() if value}
    empty_hint = (
        f"for an empty value: {format_project_command('set KEY=', environment)}; "
        f"to remove it: {format_project_command('set --unset KEY', environment)}"
    )
    secret_values |= {
        key: generate_secret(key) if generate else read_secret(key, empty_hint)
        for key in prompted_keys
    }
    variables.validate_values({**imported, **plain_values, **secret_values})
    encoded_secrets = {
        key: encode_secret(value, f"the value of {key.removeprefix('env.')}")
        for key, value in secret_values.items()
    }
    return plain_values, encoded_secrets, imported


def require_existing_keys(hosts: Hosts, names: Sequence[str]) -> None:
    """Raise NotFoundError unless each name is a key or a table in the current configuration."""
    config = settings.read_applied_config(hosts.data_host, hosts.project.group)
    current_keys = [key for key, _ in variables.list_for_display(config)]
    for name in names:
        bare_name = name.removeprefix("env.")
        if not any(key == bare_name or key.startswith(f"{bare_name}.") for key in current_keys):
            raise NotFoundError(
                name,
                f"is not set{did_you_mean(name, current_keys)}",
                next=hosts.project.format_command("set"),
            )


def show_changed_keys(hosts: Hosts, keys: Sequence[str], *, as_json: bool) -> None:
    names = [key.removeprefix("env.") for key in keys]
    listed = ", ".join(names) if 0 < len(names) <= LISTED_NAMES_MAX else f"{len(names)} variables"
    effect = (
        f"is running with the changes to {listed}"
        if hosts.running
        else f"will get the changes to {listed} when it is deployed"
    )
    show_outcome({"changed": names}, f"{hosts.project.service} {effect}", as_json=as_json)


def read_env_file(file: str) -> dict[str, str]:
    values = variables.from_file(
        read_argument_text(file, limit=TOML_MAX), "standard input" if file == "-" else file
    )
    if values.pop("env.PORT", None):
        warn("skipped PORT, which is derived from the `port` setting")
    return values


def read_secret(key: str, empty_hint: str) -> str:
    data = (
        getpass(f"{key.removeprefix('env.')} (input hidden): ").encode()
        if is_interactive()
        else read_argument_bytes("-", limit=SECRET_MAX)
    )
    if not data.strip(b"\r\n"):
        raise UsageError(f"the value of {key.removeprefix('env.')}", "is empty", next=empty_hint)
    return decode_secret_input(data, "secret")


def choose_empty_values(
    hosts: Hosts, plain_values: Mapping[str, str], imported_keys: Sequence[str]
) -> dict[str, str]:
    """Return the empty variables from an imported file that should be set.

    If the project's plan (its build recipe) does not pass empty variables to the application, skip
    the imported ones with a warning, and raise ConfigError for any given on the command line.
    """
    command_line_keys = [
        key for key, value in plain_values.items() if key.startswith("env.") and not value
    ]
    if not (command_line_keys or imported_keys):
        return {}
    plan = next((name for name in PLAN_PATHS if (hosts.project_dir / name).is_file()), None)
    if plan is not None and SKIP_EMPTY_TEMPLATE in read_text(
        hosts.project_dir / plan, limit=PLAN_MAX
    ):
        names = ", ".join(key.removeprefix("env.") for key in command_line_keys or imported_keys)
        cause = f"does not pass empty variables to the application, so {names} cannot be set"
        remedy = (
            "remove {{#if this}} and its {{/if}} from the plan, and the empty entries under [env] "
            f"from default.toml; then run {hosts.project.format_command('up')} and retry this "
            "command"
        )
        if command_line_keys:
            raise ConfigError(plan, cause, next=f"{remedy}. To remove a variable, use --unset")
        warn(f"{plan} {cause}; next: {remedy}")
        return {}
    secrets = variables.map_keys_to_secret_names(
        settings.read_applied_config(hosts.data_host, hosts.project.group)
    )
    if cleared := [key.removeprefix("env.") for key in imported_keys if key in secrets]:
        warn(
            f"overwriting the secrets {', '.join(cleared)} with empty values; to undo: "
            f"{hosts.project.format_command('rollback')}"
        )
    return dict.fromkeys(imported_keys, "")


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
    rows = [{"key": key, "value": value} for key, value in variables.list_for_display(config)]
    show_rows(
        rows,
        ("key", "value"),
        as_json=as_json,
        empty_message=(
            f"no variables are set; next: {hosts.project.format_command('set')} KEY=VALUE"
        ),
    )
