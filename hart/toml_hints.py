"""Suggest a correction for a line with a common TOML mistake. A hint quotes nothing of the line."""

import re
from typing import Final

KEY: Final = r"""(?:[\w.-]|"[^"]*"|'[^']*')+"""
# The first pattern that matches the line decides.
HINTS: Final = (
    (r"(<{7}|={7}|>{7}|\|{7})", "resolve the Git merge conflict, and delete its markers"),
    (r"\s*[^\s\"'=\[#]*[@/:][^\s=]*\s*=", 'put the key in quotes, as in "deploy@web1" = […]'),
    (rf"\s*{KEY}\s*:(\s|$)", "write KEY = VALUE, because this file is TOML and not YAML"),
    (r"(?i).*=\s*(yes|no|on|off|(?-i:True|False))\s*(#|$)", "write true or false"),
    (r'.*=\s*"[^"]*\\', "use single quotes for text with backslashes, or write paths with /"),
    (rf"\s*{KEY}\s*=\s*\[?\s*(?!true\b|false\b)([A-Za-z./]|\d+[A-Za-z])", "put text in quotes"),
)
REPEATED_HINT: Final = "delete or merge one of the two, because a key or table may appear only once"


def suggest_correction(line: str, parser_message: str) -> str:
    """Return advice for the line on which tomllib has failed, or ""."""
    if parser_message.startswith(("Cannot overwrite", "Cannot declare")):
        return REPEATED_HINT
    return next((hint for pattern, hint in HINTS if re.match(pattern, line[:1000])), "")
