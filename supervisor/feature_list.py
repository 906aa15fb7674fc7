"""The optional features of the supervisor. Each is a directory in features/.

The core never imports a feature by name. It loads these modules of each listed feature:

- `handlers.py` or `handlers/` registers the feature's request handlers.
- `routes.py` has `ROUTES`, which the HTTP gateway serves.
- `options.py` has `check_settings`, which validates the options of `stead sup run`.
- `hooks.py` has a class `Hooks`, which attaches everything else (see api/feature_hooks.py).

`make fix` adds the commands in `cli.py` or `cli/` to the command index.
"""

from importlib import import_module
from importlib.util import find_spec
from types import ModuleType
from typing import Final

# The background parts start in this order and stop in reverse, so logs are shipped first.
FEATURES: Final[tuple[str, ...]] = (
    "clouds",
    "firewall",
    "private_network",
    "restore",
    "doctor",
    "drift",
    "target_watch",
    "metrics",
    "habitat",
    "snapshots",
    "projects",
    "certificates",
    "notifications",
    "symptoms",
    "incidents",
    "expulsion",
    "simulate",
    "events",
    "pipeline",
    "fleet_summary",
    "web_base",
    "web_ui",
    "log_forwarding",
)


def import_from_features(module_name: str) -> list[ModuleType]:
    """Import the module with this name from each feature that has one."""
    paths = (f"supervisor.features.{feature}.{module_name}" for feature in FEATURES)
    return [import_module(path) for path in paths if find_spec(path) is not None]
