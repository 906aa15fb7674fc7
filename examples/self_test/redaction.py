"""Remove credentials and private names from the text of a report."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

HIDDEN = "[hidden]"
HARMLESS_VARIABLE = re.compile(r"AWS_(DEFAULT_)?REGION|STEAD_IMAGE_BUILDER|\w+_VERSION")
SECRET_VARIABLE = re.compile(r"(?i)secret|token|pass|key|credential")
PATTERNS = (
    r"(?s)-----BEGIN .*?(-----END [^\n]*|\Z)",
    r"(?<=://)[^/\s]+(?=@)",  # The user and password of a URL.
    r"(?<=\w\?)\S+=\S+",  # The query of a URL.
    r"(?i)(password|secret|token|authorization)\w*[\"']?\s*[=:].*",
    r"(?:(?<=:assumed-role/)|(?<=:user/)|(?<=:federated-user/))\S+",  # The identity in an ARN.
    r"[\w.+-]+@[\w-]+(\.[\w-]+)+",
    r"(?<![\w+/])(?=[\w+/]*[A-Z])[A-Za-z\d+/]{40}(?![\w+/])",  # An AWS secret key.
    r"\b(ec2|ip)(-\d{1,3}){4}[\w.-]*",
    r"(?=[\w+]*\d)(?=[\w+]*[a-zA-Z])[\w+]{20,}[\w+/=-]*",  # Anything that looks random.
    r"\b(?!127\.)\d{1,3}(\.\d{1,3}){3}\b",
    r"(?i)\b([\da-f]{1,4}:){7}[\da-f]{1,4}\b",  # An IPv6 address, and its short form.
    r"(?i)(?<![\w:])([\da-f]{1,4}:)+(:|(:[\da-f]{1,4})+)(?!\w)",
)


def list_private_values(environ: Mapping[str, str]) -> list[str]:
    """Return the values that may be secret. Hiding very short ones would garble the report."""
    return [
        value
        for name, value in environ.items()
        if len(value) >= (6 if SECRET_VARIABLE.search(name) else 10)
        and not HARMLESS_VARIABLE.fullmatch(name)
    ]


def redact(text: str, private_values: Iterable[str]) -> str:
    for value in sorted(filter(None, private_values), key=len, reverse=True):
        text = re.sub(rf"(?<![^\W_]){re.escape(value)}(?![^\W_])", HIDDEN, text)
    for pattern in PATTERNS:
        text = re.sub(pattern, HIDDEN, text)
    return text
