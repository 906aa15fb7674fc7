"""Prompt for or generate the settings that a service requires in order to start."""

from __future__ import annotations

from collections.abc import Callable
from getpass import getpass

from hart.config.secret_generation import generate_secret
from hart.config.secret_names import is_internal_secret, is_secret
from steadlib.cli.console import say, standard_input
from steadlib.errors import ConfigError
from supervisor.cli.backing_services.passwords import store_secret
from supervisor.cli.configuration.config import assignments_to_toml
from supervisor.client.sending import send
from supervisor.model.messages.config import ApplyConfig
from supervisor.model.messages.service import ServiceResult


def load_with_required_values(
    root: str | None, load: Callable[[], ServiceResult], *, generate: bool, may_prompt: bool
) -> ServiceResult:
    """Call `load` and return its result, supplying missing settings and retrying if needed.

    If `generate` is true, secrets that only the application itself uses get random values. If
    `may_prompt` is true and standard input is a terminal, the user is prompted for the other
    settings. Raise ConfigError if a setting is still missing.
    """
    try:
        return load()
    except ConfigError as error:
        if not set_missing(
            root, error, generate=generate, may_prompt=may_prompt and standard_input().isatty()
        ):
            raise
    return load()


def set_missing(root: str | None, error: ConfigError, *, generate: bool, may_prompt: bool) -> bool:
    """Set the missing values named in the error, and return whether all of them were set."""
    group = str(error.data.get("group", ""))
    keys = str(error.data.get("missing", "")).split()
    can_supply_all = may_prompt or (generate and all(map(is_internal_secret, keys)))
    if not keys or not can_supply_all:
        return False
    for key in keys:
        if generate and is_internal_secret(key):
            store_secret(root, [(group, key)], generate_secret(key))
            say(f"generated a random value for {key}")
        elif is_secret(key):
            store_secret(root, [(group, key)], prompt_for_secret(key) or generate_secret(key))
        else:
            value = input(f"{key}: ")
            body = assignments_to_toml([f"{key}={value}"])
            send(
                root,
                ApplyConfig(group=group, body=body, is_from_command_line=True, wait_s=0),
                shown=False,
            )
    return True


def prompt_for_secret(key: str) -> str:
    """Prompt for a secret. An empty result means that the user wants a random value."""
    return getpass(f"{key} (input is hidden; press Enter for a random value): ")
