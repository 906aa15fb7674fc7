"""Read and check the values that a user gives to `stead set`, and show the result."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from getpass import getpass
from pathlib import Path
from typing import Final

from hart.config.secret_generation import generate_secret
from stead.environments import format_project_command
from stead.files import project_directory, variables
from stead.files.development_values import find_unfit
from stead.files.project_directory import ProjectDirectory
from stead.files.project_file import Project
from stead.hosts.plan_files import PLAN_PATHS
from stead.hosts.ssh import is_interactive
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import show_outcome, show_rows, warn
from steadlib.cli.file_arguments import read_argument_bytes, read_argument_text
from steadlib.errors import (
    ConfigError,
    NotFoundError,
    UsageError,
)
from steadlib.files import read_text
from steadlib.limits import PLAN_MAX, SECRET_MAX, TOML_MAX
from steadlib.spelling import did_you_mean
from steadlib.text import decode_secret_input
from supervisor.model.secrets.stored_form import encode_secret

# The maximum number of names in the final message. The --json output lists all of them.
LISTED_NAMES_MAX: Final = 20
# Plans written by older versions of `stead plan init` export variables with this template, which
# skips empty values.
SKIP_EMPTY_TEMPLATE: Final = "{{#if this}}export {{sh @key}}={{sh this}}; {{/if}}"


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


def choose_empty_values(
    checkout: ProjectDirectory,
    read_config: Callable[[], Mapping[str, object]],
    plain_values: Mapping[str, str],
    imported_keys: Sequence[str],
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
    plan = next((name for name in PLAN_PATHS if (checkout.path / name).is_file()), None)
    if plan is not None and SKIP_EMPTY_TEMPLATE in read_text(checkout.path / plan, limit=PLAN_MAX):
        names = ", ".join(key.removeprefix("env.") for key in command_line_keys or imported_keys)
        cause = f"does not pass empty variables to the application, so {names} cannot be set"
        remedy = (
            "remove {{#if this}} and its {{/if}} from the plan, and the empty entries under [env] "
            f"from default.toml; then run {checkout.project.format_command('up')} and retry this "
            "command"
        )
        if command_line_keys:
            raise ConfigError(plan, cause, next=f"{remedy}. To remove a variable, use --unset")
        warn(f"{plan} {cause}; next: {remedy}")
        return {}
    secrets = variables.map_keys_to_secret_names(read_config())
    if cleared := [key.removeprefix("env.") for key in imported_keys if key in secrets]:
        warn(
            f"overwriting the secrets {', '.join(cleared)} with empty values; to undo: "
            f"{checkout.project.format_command('rollback')}"
        )
    return dict.fromkeys(imported_keys, "")


def require_existing_keys(
    project: Project, config: Mapping[str, object], names: Sequence[str]
) -> None:
    """Raise NotFoundError unless each name is a key or a table in the current configuration."""
    current_keys = [key for key, _ in variables.list_for_display(config)]
    for name in names:
        bare_name = name.removeprefix("env.")
        if not any(key == bare_name or key.startswith(f"{bare_name}.") for key in current_keys):
            raise NotFoundError(
                name,
                f"is not set{did_you_mean(name, current_keys)}",
                next=project.format_command("set"),
            )


def show_changed_keys(
    project: Project, keys: Sequence[str], *, is_running: bool, as_json: bool
) -> None:
    names = [key.removeprefix("env.") for key in keys]
    listed = ", ".join(names) if 0 < len(names) <= LISTED_NAMES_MAX else f"{len(names)} variables"
    effect = (
        f"is running with the changes to {listed}"
        if is_running
        else f"will get the changes to {listed} when it is deployed"
    )
    show_outcome({"changed": names}, f"{project.service} {effect}", as_json=as_json)


def show_config(project: Project, config: Mapping[str, object], *, as_json: bool) -> None:
    rows = [{"key": key, "value": value} for key, value in variables.list_for_display(config)]
    show_rows(
        rows,
        ("key", "value"),
        as_json=as_json,
        empty_message=(f"no variables are set; next: {project.format_command('set')} KEY=VALUE"),
    )


def refuse_bound_keys(bound: Sequence[str], imported: Mapping[str, str]) -> None:
    """Refuse the variables that the plan supplies, or only warn if they are from a file."""
    if refused := [name for name in bound if f"env.{name}" not in imported]:
        raise ConfigError(
            ", ".join(refused),
            "cannot be set, because [connections] in the plan supplies the value",
            next="change that line and deploy; or remove it, and run this command again",
        )
    if bound:
        warn(f"skipped {', '.join(bound)}, which [connections] in the plan supplies")
