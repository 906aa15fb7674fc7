"""Choose how the project commands work, while not all of them can apply a declaration."""

import os
from typing import Final

ENGINE_VARIABLE: Final = "STEAD_PROJECT_ENGINE"


def uses_fleet_engine() -> bool:
    """Return whether the project commands apply a declaration, instead of changing each host."""
    return os.environ.get(ENGINE_VARIABLE) == "fleet"
