"""Recognize the files that a framework reads although the application's code does not name them."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

# The settings for production. A file is omitted as a whole if it has a key or a known token.
SETTINGS_PATH: Final = re.compile(
    r"(?:.*/)?(?:"
    r"appsettings(?:\.Production)?\.json"  # ASP.NET Core
    r"|(?:resources|config)/application(?:-prod(?:uction)?)?\.(?:properties|ya?ml)"  # Spring
    r"|config/(?:default|production)\.(?:json|toml|ya?ml)"  # node-config
    r"|config/(?:cable|database|settings|settings/production|storage)\.yml"  # Rails
    r"|\.htaccess"  # Apache
    r")"
)
# Maps the path of a credential file to the code with which an application uses its content.
USES_BY_PATH: Final = {
    r"config/secrets\.yml": r"\.application\.secrets\b",  # Rails
    r"\.streamlit/secrets\.toml": r"\bst(?:reamlit)?\.(?:secrets|connection|login)\b",
    r"storage/oauth-private\.key": r"\bLaravel\\Passport\\",
}


def is_read_by_convention(path: str, code: Iterable[str]) -> bool:
    """`code` has the application's source files without their comments."""
    for pattern, use in USES_BY_PATH.items():
        if re.fullmatch(rf"(?:.*/)?{pattern}", path):
            return any(re.search(use, text) for text in code)
    return SETTINGS_PATH.fullmatch(path) is not None
