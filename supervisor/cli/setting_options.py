"""Derive command-line options from the declarations of settings.

The rollout commands use this module without load_options.py, which loads the whole spec.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import click
from msgspec import structs

from steadlib.cli.sections import RequestSeconds, option_spec, with_options
from supervisor.model.spec.setting import Section, Setting, Settings
from supervisor.model.spec.update_policy import POLICY_BY_KEY, POLICY_KEYS

if TYPE_CHECKING:
    from steadlib.cli.sections import OptionSpec


class OptionalPath(click.Path):
    """A path, or an empty string that clears the setting."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return value and super().convert(value, param, ctx)


def build_option(parameter: str, setting: Setting[Any]) -> OptionSpec:
    names, value_type = setting.option_names, setting.type
    arguments: dict[str, Any] = {"multiple": value_type.option_type == list[str]}
    if value_type.option_type is bool:
        names[-1] += f"/--no-{names[-1].removeprefix('--')}"
        arguments["default"] = None
    elif value_type.option_type is float:
        arguments["type"] = RequestSeconds(min=value_type.option_minimum)
    elif value_type.option_type is int:
        arguments["type"] = click.IntRange(min=0)
    elif value_type.choices:
        arguments["type"] = click.Choice(value_type.choices)
    elif value_type.metavar == "DIRECTORY":
        arguments["type"] = OptionalPath(exists=True, file_okay=False, resolve_path=True)
    if parameter == "url":  # `sup run` also uses this option without IDENT.
        arguments["hidden"] = False
    text = f"{setting.help}{value_type.option_hint} [default: {setting.describe_default()}]."
    return option_spec(*names, parameter, metavar=value_type.metavar, help=text, **arguments)


def build_option_table(settings: Settings) -> dict[str, list[OptionSpec]]:
    """Return the options by section. `settings` is keyed by parameter name."""
    return {
        section: [
            build_option(name, item) for name, item in settings.items() if item.section is section
        ]
        for section in Section
    }


_APPROVE = structs.replace(
    POLICY_BY_KEY["approve"],
    help="Has no effect on this rollout. To hold new releases for approval, use "
    "`stead svc load --approve`",
)
policy_options = with_options(build_option_table(POLICY_BY_KEY | {"approve": _APPROVE}))


def build_request_fields(parameters: Mapping[str, object]) -> dict[str, Any]:
    """Return the parameters that the user set, nesting the update policy under `policy`."""
    fields = {
        key: list(value) if isinstance(value, tuple) else value
        for key, value in parameters.items()
        if value not in (None, ())
    }
    policy = {key: fields.pop(key) for key in POLICY_KEYS & fields.keys()}
    return {**fields, "policy": policy} if policy else fields
