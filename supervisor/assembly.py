"""Attach the higher layers and the optional features to the supervisor's core.

The core never imports them. It finds their request handlers in `HANDLERS`, and calls their `HOOKS`.
"""

from functools import cache

import supervisor.certificates.handlers
import supervisor.fleet.handlers
import supervisor.health.handlers
from supervisor.api import commands, conflicts, lock
from supervisor.api.commands.table import import_handlers
from supervisor.api.feature_hooks import HOOKS
from supervisor.certificates.hooks import CertificateHooks
from supervisor.feature_list import import_from_features
from supervisor.fleet.hooks import FleetHooks
from supervisor.health.hooks import HealthHooks


@cache
def assemble() -> None:
    """Register the handlers and the hooks. Call this before a supervisor starts."""
    core = (commands, conflicts, lock)
    layers = (
        supervisor.fleet.handlers,
        supervisor.certificates.handlers,
        supervisor.health.handlers,
    )
    for package in (*core, *layers, *import_from_features("handlers")):
        import_handlers(package)
    HOOKS.extend((FleetHooks(), CertificateHooks(), HealthHooks()))
    HOOKS.extend(module.Hooks() for module in import_from_features("hooks"))
