"""Install, query and remove the packages on a host."""

from typing import Any

from steadlib.compat.former_paths import make_forwarding_getattr


def __getattr__(name: str) -> Any:
    """Forward the names that this package formerly defined to their current modules."""
    module = "hart.installed.payload" if name == "HashingReader" else "hart.installed.tree"
    return make_forwarding_getattr(module)(name)
