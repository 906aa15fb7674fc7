"""Track the known good states to which a service on this host can roll back.

A state is a release together with the spec, the service's settings file, that it ran with. A trial
is the period for which a new state must serve without failing. Group configuration has a separate
trial (see service/auto_rollback/configuration.py).

- The `last_stable` state has served for a whole trial period. The `last_serving` state was serving,
  perhaps only briefly, when another state replaced it.
- If a state fails before it has passed its trial, the service rolls back to `last_serving`. If that
  fails too, it rolls back to `last_stable`.
- A service that fails in the `last_stable` state has nothing to roll back to, so an attempted fix
  is not reverted.
"""

from __future__ import annotations

import dataclasses
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from hart.ident import Ident
from steadlib.errors import InputError
from supervisor.model.spec.format import read_spec
from supervisor.model.spec.spec import NO_RESTART_FIELDS, ServiceSpec

# These spec fields do not affect how the process runs, so a rollback leaves them unchanged.
PRESERVED_FIELDS: Final = NO_RESTART_FIELDS | {
    "ident",
    "instance",
    "desired",
    "schedule",
    "run_once",
    "run_timeout_s",
}


class LocalRollback(Struct, frozen=True, kw_only=True):
    """The rollback after a failed trial. `release` is None if only the settings failed."""

    release: Ident | None
    target_release: Ident
    reason: str
    hook: str = ""  # The hook that failed, if any.


class GoodState(Struct, frozen=True):
    """A release and the text of the spec file that it ran with.

    `spec` is empty if the state was saved by an older version of Stead.
    """

    release: Ident
    spec: str = ""

    def is_equivalent(self, other: GoodState | None) -> bool:
        """Return whether both states run the process in the same way."""
        if other is None or self.release != other.release:
            return False
        # This is the case after almost every crash, and parsing would delay the restart.
        if self.spec == other.spec:
            return True
        own_spec, other_spec = self.read(), other.read()
        return (
            own_spec is None
            or other_spec is None
            or with_settings(own_spec, other_spec) == own_spec
        )

    def read(self) -> ServiceSpec | None:
        """Parse the spec, or return None if it is unknown or unreadable."""
        try:
            return read_spec(self.spec, subject="spec") if self.spec else None
        except InputError:
            return None


class GoodStates(Struct, frozen=True, kw_only=True):
    last_serving: GoodState | None = None
    last_stable: GoodState | None = None

    def without(self, state: GoodState) -> GoodStates:
        return GoodStates(
            last_serving=None if state.is_equivalent(self.last_serving) else self.last_serving,
            last_stable=None if state.is_equivalent(self.last_stable) else self.last_stable,
        )

    def with_replaced(self, old: GoodState, new: GoodState) -> GoodStates:
        return GoodStates(
            last_serving=new if old.is_equivalent(self.last_serving) else self.last_serving,
            last_stable=new if old.is_equivalent(self.last_stable) else self.last_stable,
        )

    def after_replacement(
        self, current: GoodState, *, is_serving: bool, is_failing: bool
    ) -> GoodStates:
        """Return the good states after the last process's state, `current`, is replaced."""
        if is_serving:
            return replace(self, last_serving=current)
        if is_failing:
            return self.without(current)
        return self

    def get_rollback_target(self, current: GoodState) -> GoodState | None:
        """Return the state to roll back to if the state `current` fails.

        Return None if `current` has already passed its trial or no other state remains.
        """
        if current.is_equivalent(self.last_stable):
            return None
        remaining = self.without(current)
        return remaining.last_serving or remaining.last_stable


NO_GOOD_STATES: Final = GoodStates()


def with_settings(spec: ServiceSpec, good: ServiceSpec) -> ServiceSpec:
    """Return the spec with all settings that affect the process taken from `good`."""
    changed = {
        name: getattr(good, name)
        for name in ServiceSpec.__dataclass_fields__
        if name not in PRESERVED_FIELDS
    }
    return dataclasses.replace(spec, **changed)


def restore_spec(spec: ServiceSpec, good: GoodState) -> ServiceSpec:
    """Return the spec to use after rolling back to `good`.

    If the spec's ident does not match the good release, the previous ident is restored.
    """
    good_spec = good.read()
    if good_spec is None:
        return (
            spec
            if good.release.satisfies(spec.ident)
            else dataclasses.replace(spec, ident=good.release.family)
        )
    return dataclasses.replace(
        with_settings(spec, good_spec),
        ident=spec.ident if good.release.satisfies(spec.ident) else good_spec.ident,
    )
