"""Quote a webhook's error response without revealing the webhook's secret URL."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote, urlsplit

from supervisor.base.text import one_line

READ_MAX: Final = 4096  # The maximum number of response bytes to read.
QUOTED_MAX: Final = 200  # The maximum number of bytes to show after redaction.
# URL parts of at least this length are also redacted inside longer words.
TOKEN_MIN_LENGTH: Final = 8
WORD: Final = re.compile(r"[^\W_]+")  # A run of letters and digits.


def quote_error_response(body: bytes, address: str) -> str:
    """Return the beginning of a response body as one redacted line.

    Servers often echo the requested path in some encoding, so every word from the URL's
    credentials, path and query values is replaced with `***`.
    """
    parts = urlsplit(address)
    values = (pair.split("=", 1)[-1] for pair in parts.query.split("&"))
    secret = " ".join([parts.username or "", parts.password or "", parts.path, *values])
    words = set(WORD.findall(f"{secret} {unquote(secret)}".casefold()))
    tokens = [word for word in words if len(word) >= TOKEN_MIN_LENGTH]

    def hide(match: re.Match[str]) -> str:
        word = match[0].casefold()
        # The response may have been truncated in the middle of a token.
        is_at_end = match.end() == len(match.string)
        is_cut_token = is_at_end and any(token.startswith(word) for token in tokens)
        if word in words or is_cut_token or any(token in word for token in tokens):
            return "***"
        return match[0]

    hidden = WORD.sub(hide, unquote(body.decode(errors="replace")))
    return one_line(" ".join(hidden.split()), QUOTED_MAX)
