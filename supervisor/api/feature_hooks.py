"""The points at which a feature attaches to the supervisor. feature_list.py lists the features."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache

from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.feature_list import import_from_features


class FeatureHooks:
    """The base class of a feature's `Hooks`, which overrides only the methods that it needs."""

    def create_parts(self, host: Host) -> Iterable[HostPart]:
        """Return the feature's background components."""
        return ()


@cache
def load_features() -> tuple[FeatureHooks, ...]:
    return tuple(module.Hooks() for module in import_from_features("hooks"))
