"""Look up moments in a project's history. A moment is a Unix time on the data host's clock."""

from __future__ import annotations

from typing import Final

LAST_FAILED: Final = "failed"  # The name of the last failed deployment, which has no number.
