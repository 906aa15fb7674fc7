"""Compare two configurations key by key without revealing redacted values."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import Any

from hart.config.redacted import REDACTED
from supervisor.base.text import flatten_table, to_serializable
from supervisor.model.messages.config_view import KeyChange


def diff_configs(
    before: Mapping[str, object],
    after: Mapping[str, object],
    real_before: Mapping[str, object],
    real_after: Mapping[str, object],
    *,
    always_include: Collection[str] = (),
) -> list[KeyChange]:
    """Return the changed keys with their displayable values.

    `before` and `after` are the redacted configurations, which supply the displayed values. The
    `real_*` configurations are compared, so a changed secret is listed even though its redacted
    values look the same. A table that was or has become empty is reported only through its keys.
    Keys in `always_include` are listed whether or not they changed.
    """
    old, new = flatten_table(before), flatten_table(after)
    old_real, new_real = flatten_table(real_before), flatten_table(real_after)
    keys = {*old_real, *new_real}
    # These tables are empty on one side and have keys on the other, and those keys are reported.
    parent_tables = {
        key
        for key in keys
        if old_real.get(key, new_real.get(key)) == {}
        and any(other.startswith(f"{key}.") for other in keys)
    }
    changed = sorted(
        key
        for key in keys - parent_tables
        if key in always_include or not values_equal(old_real.get(key), new_real.get(key))
    )
    return [
        KeyChange(
            key=key,
            before=to_serializable(old.get(key, REDACTED)) if key in old_real else None,
            after=to_serializable(new.get(key, REDACTED)) if key in new_real else None,
        )
        for key in changed
    ]


def values_equal(first: Any, second: Any) -> bool:
    """Return whether templates and schemas would treat two values as equal.

    The values 1, 1.0 and true are all different. The order of keys is ignored.
    """
    return _canonicalize(first) == _canonicalize(second)


def _canonicalize(value: Any) -> str:
    return json.dumps(
        value, sort_keys=True, default=lambda other: f"{type(other).__name__} {other}"
    )
