"""An *undo ID* names the data that one restore has replaced, for all services of that restore."""

import re
from typing import Final

UNDO_ID: Final = re.compile(r"undo-[0-9a-f]{8}")


def format_undo_id(restore_id: str) -> str:
    return f"undo-{restore_id[:8]}"


def is_undo_id(text: str) -> bool:
    return UNDO_ID.fullmatch(text) is not None
