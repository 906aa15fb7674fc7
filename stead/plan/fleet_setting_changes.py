"""Yield the plan's lines for the [fleet] and [role] tables, and for new signing keys.

A *declaration* is a fleet file as the ring stores it. `old` is the published one, and `new` the one
that this apply would publish. A line with `is_removal` needs the user's confirmation, even if it
deletes nothing.

Hosts install only packages that are signed with one of the `origin_keys`. Those come from the file,
or belong to the `deployers`, the users and CI jobs that have built a release.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from hart.keys.format import parse_key
from stead.files.reboot_settings import list_reboot_settings
from stead.plan.lines import PlanLine
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import (
    Declaration,
)
from supervisor.model.host_file.host_plan import diff_fields


def plan_settings(old: Declaration, new: Declaration) -> Iterator[PlanLine]:
    """Yield the lines for [fleet], for new signing keys and for the [role] tables."""

    def list_settings(declaration: Declaration) -> dict[str, object]:
        keys = [parse_key(text) for text in declaration.origin_keys]
        # The deployers' keys are not settings of the file, and get their own lines below.
        keys = [key for key in keys if str(key.key) not in declaration.deployers]
        return {
            "depot": declaration.depot_url or None,
            "origin_keys": [f"{key.key} {key.fingerprint}" for key in keys] or None,
            "users": list(declaration.users) or None,
            "isolate": declaration.protection.isolate or None,
            "private-network": declaration.protection.private_network or None,
            "certificates": declaration.certificates or None,
            "check-from-outside": None if declaration.checks_from_outside else False,
            **list_reboot_settings(declaration.reboots),
        }

    if changes := tuple(diff_fields(list_settings(old), list_settings(new))):
        reason, untrusted = "its settings differ", list_untrusted_origins(old, new)
        if untrusted:
            reason += f"; hosts can no longer install packages of {summarize_names(untrusted)}"
        line = PlanLine("change", "fleet", reason, changes=changes, is_removal=bool(untrusted))
        # On the first apply, the line reads "set fleet", without a reason.
        is_first = old == Declaration(owner=old.owner)
        yield replace(line, is_new=True, shown_reason="") if is_first else line
    elif old.depot_authority != new.depot_authority:
        yield PlanLine("change", "fleet", "the depot's certificate differs")
    if old.services and old.defaults_version < new.defaults_version:
        yield PlanLine(
            "change", "defaults", "the fleet gets the current ones, such as backups on its hosts"
        )
    for name in sorted(new.deployers.keys() - old.deployers.keys()):
        yield PlanLine("add", f"key {name}", f"it signs the builds of {new.deployers[name]}")
    for role in sorted({*old.roles, *new.roles}):
        if role not in new.roles:
            yield PlanLine("remove", f"role {role}", "is not in the file", is_removal=True)
        elif role not in old.roles:
            yield PlanLine("add", f"role {role}", "is new")
        elif changes := tuple(diff_fields(old.roles[role], new.roles[role])):
            yield PlanLine("change", f"role {role}", "its settings differ", changes=changes)


def list_untrusted_origins(old: Declaration, new: Declaration) -> list[str]:
    """Return the origins of declared services that lose their last declared key."""
    before, after = ({parse_key(text).key.name for text in item.origin_keys} for item in (old, new))
    used = {service.parse().ident.origin for service in new.services.values()}
    return sorted(used & (before - after))
