"""The optional features of the supervisor. Each is a directory in features/.

The core never imports a feature by name. It loads these modules of each listed feature:

- `hooks.py` has a class `Hooks`, which the running supervisor calls (see api/feature_hooks.py).
- `handlers.py` or `handlers/` registers request handlers.
- `sup_options.py` has `check_settings`, which validates the supervisor's options.
- `sup_launch.py` has `check_launch`, which examines the host before `stead sup run` starts.

The gateway loads `gateway_routes.py` for more `ROUTES`, and `gateway_pages.py` for web pages.
`make fix` adds the commands in `cli.py` or `cli/` to the command index.
"""

from importlib import import_module
from importlib.machinery import PathFinder
from pathlib import Path
from types import ModuleType
from typing import Final

# The background parts start in this order and stop in reverse, so logs are shipped first.
FEATURES: Final[tuple[str, ...]] = (
    "clouds",
    "firewall",
    "private_network",
    "gateway",
    "restore",
    "package_cleanup",
    "doctor",
    "drift",
    "target_watch",
    "metrics",
    "habitat",
    "snapshots",
    "projects",
    "static_files",
    "notifications",
    "incidents",
    "expulsion",
    "simulate",
    "events",
    "pipeline",
    "web_base",
    "web_ui",
    "log_forwarding",
)


def import_from_features(module_name: str) -> list[ModuleType]:
    """Import the module with this name from each feature that has one."""
    directory = Path(__file__).with_name("features")
    return [
        import_module(f"supervisor.features.{feature}.{module_name}")
        for feature in FEATURES
        if PathFinder.find_spec(module_name, [str(directory / feature)]) is not None
    ]
