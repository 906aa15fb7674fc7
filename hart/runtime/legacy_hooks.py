"""The hook names that Habitat 1.6 accepts in addition to the current ones."""

from __future__ import annotations

from typing import Final

# Maps each old name to the current name, which takes precedence if a package has both.
LEGACY_HOOKS: Final = {
    "file_updated": "file-updated",
    "health_check": "health-check",
    "post_run": "post-run",
    "post_stop": "post-stop",
}
