"""Convert load options to and from the strings in a project's record and cutover journal.

Clients and agents read these strings, which look like `--limit=memory=1GiB`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from supervisor.model.messages.service import OPTION_SETTINGS, LoadOptions
from supervisor.model.spec.update_policy import POLICY_BY_KEY

ISOLATE_OPTION: Final = "--isolate=true"
ALL_SETTINGS: Final = OPTION_SETTINGS | POLICY_BY_KEY


def format_options(options: LoadOptions) -> tuple[str, ...]:
    values = options.settings() | (options.policy or {})
    if options.warm_up_s:
        values["warm_up_s"] = f"{options.warm_up_s:g}"
    texts = []
    for name, setting in ALL_SETTINGS.items():
        value = values.get(name, [])
        for item in value if isinstance(value, list) else [value]:
            text = item if isinstance(item, str) else str(item).lower().removesuffix(".0")
            texts.append(f"{setting.option_names[-1]}={text}")
    return tuple(texts)


def matches_options(stored: Sequence[str], options: LoadOptions) -> bool:
    """Return whether the stored strings are those of the options, in any order of the settings."""
    return sorted(stored, key=get_option_name) == sorted(
        format_options(options), key=get_option_name
    )


def get_option_name(text: str) -> str:
    return text.partition("=")[0]


def read_options(stored: Sequence[str]) -> LoadOptions:
    """Parse stored options, ignoring those of newer versions. The last single value wins."""
    values: dict[str, Any] = {}
    for name, setting in ALL_SETTINGS.items():
        prefix, option_type = f"{setting.option_names[-1]}=", setting.type.option_type
        if not (texts := [text.removeprefix(prefix) for text in stored if text.startswith(prefix)]):
            continue
        if option_type == list[str]:
            values[name] = texts
        else:
            values[name] = texts[-1] == "true" if option_type is bool else option_type(texts[-1])
    policy = {key: values.pop(key) for key in POLICY_BY_KEY if key in values}
    return LoadOptions(**values, policy=policy or None)
