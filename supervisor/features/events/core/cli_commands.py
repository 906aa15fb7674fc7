"""Decide which requests appear in the timeline, and format them as CLI commands.

The timeline is the ring's event history. Only a request's command and its subject, such as a
service name, are recorded. Options and values are omitted.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from steadlib.limits import FACT_NAME_MAX
from supervisor.base.text import one_line

# The names in this module are the tags of control requests, such as "present" for GetHostState.
READ_ONLY_COMMANDS: Final = frozenset(
    {
        "needs",
        "present",
        "load check",
        "outcome",
        "backup",
        "remote",
        "verify",
        "config secret recipients",
        "group documents",
        "group versions",
    }
)
# These commands store a rollout or a configuration, which already appears in the timeline together
# with its author.
RECORDED_IN_DOCUMENTS: Final = frozenset(
    {"deploy start", "config apply", "config revert", "fleet publish"}
)
SERVICE_COMMANDS: Final = frozenset(
    {"load", "unload", "start", "stop", "restart", "run once", "stop job"}
)
ROLLOUT_VERBS: Final = ("abort", "pause", "restore", "resume", "retry", "rollback", "skip")
# The CLI command for each request whose name differs from it.
CLI_NAMES: Final = {
    **{name: f"svc {name.replace(' ', '-')}" for name in SERVICE_COMMANDS},
    "term": "sup term",
    "project set": "set",
    "project restore": "restore",
    "project stop": "down",
    "project rollback": "rollback",
    **{f"deploy {verb}": f"rollout {verb}" for verb in ROLLOUT_VERBS},
    "deploy hold": "rollout freeze",
    "deploy lift": "rollout unfreeze",
    "config secret apply": "config apply --secret",
    "config secret store": "config apply --secret",
}


def format_cli_command(fields: Mapping[str, object]) -> str:
    """Return the CLI command for a request, or "" if the request is not an event.

    Call this only for requests that require more than the `view` role.
    """
    name = str(fields.get("command"))
    if (
        name in READ_ONLY_COMMANDS | RECORDED_IN_DOCUMENTS
        or name.endswith(" list")
        or fields.get("dry_run")
    ):
        return ""
    changes_readers = any(map(fields.get, ("add", "remove", "forget")))
    if name == "config secret-readers" and not changes_readers and fields.get("rules") is None:
        return ""
    keys = ("name", "ident") if name in SERVICE_COMMANDS else ("group", "member")
    subject = ""
    for key in keys:
        if fields.get(key):
            subject = one_line(fields[key], 2 * FACT_NAME_MAX)
            break
    if name == "incident silence" and isinstance(matchers := fields.get("matchers"), list):
        subject = " ".join(one_line(matcher, FACT_NAME_MAX) for matcher in matchers)
    return f"stead {CLI_NAMES.get(name, name)} {subject}".strip()
