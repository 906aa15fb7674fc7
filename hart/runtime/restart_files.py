"""The rendered files whose changes restart a service, by their paths in the service directory."""

from __future__ import annotations

from typing import Final

from hart.image.settings import RUN_IMAGE_HOOK
from hart.runtime.processes import PROCESS_HOOK_PREFIX

RUN_FILES: Final = ("hooks/run", "run")
RECONFIGURE_HOOK: Final = "hooks/reconfigure"
# These hooks set up the process, so a reconfigure hook cannot apply their changes.
SETUP_HOOKS: Final = ("hooks/init", "hooks/post-run", RUN_IMAGE_HOOK)


def is_startup_hook(path: str) -> bool:
    return path in (*SETUP_HOOKS, *RUN_FILES) or path.startswith(f"hooks/{PROCESS_HOOK_PREFIX}")


def forces_restart(path: str, *, has_reconfigure_hook: bool) -> bool:
    """Return whether changing a file restarts the service even if only `reload` keys changed."""
    if has_reconfigure_hook:
        return path in SETUP_HOOKS
    return is_startup_hook(path) or path.startswith("config/")
