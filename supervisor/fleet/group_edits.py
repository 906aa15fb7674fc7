"""Compare the settings that a file gives one group with the declaration, and with what runs.

`stead apply` plans with this comparison, and the host that publishes the file repeats it. A group
is *edited* if the file differs from the ring's declaration, and *differs* if the file differs from
what the group runs. The two disagree after a change by hand or a rollback.

A group's *scope* is the set of configuration keys that the file owns. Its *standing* says whether
it matches the declaration, is changing to it, was rolled back from it, or has drifted.
"""

from __future__ import annotations

from msgspec import Struct

from supervisor.fleet.core.declaration import ConfigScope
from supervisor.fleet.core.group_comparison import is_edited, is_same_config, is_same_spec
from supervisor.fleet.core.group_selection import GroupEdit
from supervisor.fleet.fleet_view import FleetView
from supervisor.model.spec.spec import ServiceGroup


class WantedGroup(Struct, frozen=True, kw_only=True):
    """A group as a file describes it."""

    name: str
    spec: str | None  # None if the file only configures the group.
    config: str
    scope: ConfigScope
    interim_configs: tuple[str, ...] = ()  # What it gets in the rounds before `config`.
    is_hurried: bool = False  # Whether requests fail until it has a new shared secret.
    is_overlapping: bool = False  # Whether all hosts can run the new release beside the old one.
    has_variables: bool = False  # Whether a difference in a key that no file owns is an edit too.

    @property
    def group(self) -> ServiceGroup:
        return ServiceGroup.parse(self.name)


def compare_edit(view: FleetView, wanted: WantedGroup) -> GroupEdit:
    record = view.read_record(wanted.name)
    is_declared = wanted.name in view.declared_groups
    is_same_kind = is_declared and (record.declared_spec is None) == (wanted.spec is None)
    current = record.current_config
    has_other_config = bool(current.read_error) or not is_same_config(current.text, wanted.config)
    has_other_settings = is_edited(record, wanted.spec, wanted.config, wanted.scope)
    has_other_variables = wanted.has_variables and has_other_config
    return GroupEdit(
        standing=view.compare(wanted.name).standing if is_declared else None,
        is_edited=not is_same_kind or has_other_settings or has_other_variables,
        differs=has_other_config or record.has_outdated_hosts or _has_other_spec(view, wanted),
    )


def is_new_service(view: FleetView, wanted: WantedGroup) -> bool:
    """Return whether no host runs the group's service, by the declaration or by hand."""
    is_known = view.read_record(wanted.name).current_spec is not None
    return wanted.spec is not None and not is_known and view.is_stopped(wanted.group)


def _has_other_spec(view: FleetView, wanted: WantedGroup) -> bool:
    record = view.read_record(wanted.name)
    # A service that was loaded by hand has the spec of an earlier file, or none.
    current_spec = record.current_spec or record.current_config.spec or None
    return is_new_service(view, wanted) or not is_same_spec(current_spec, wanted.spec)
