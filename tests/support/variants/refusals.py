"""The file variants that Stead may reject, each with a word that the error must contain."""

from __future__ import annotations

from typing import Final

REFUSED: Final = {
    "UTF-16": "UTF-16",
    "UTF-16 without a mark": "UTF-16",
    "Latin-1": "Latin-1",
    "typographic quotation marks": "typographic",
    "no-break spaces": "non-breaking",
}
