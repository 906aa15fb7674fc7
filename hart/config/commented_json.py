"""Parse JSON with comments and trailing commas, as used by Deno and Bun."""

from __future__ import annotations

import re
from typing import Any, Final

from hart.config import json_text

# Both patterns capture string literals, so that their content is left unchanged. The first also
# matches `// comment` and `/* comment */`, and the second a comma before `}` or `]`.
STRING_OR_COMMENT: Final = re.compile(r'(?P<string>"(?:\\.|[^"\\])*")|//[^\n]*|/\*[\s\S]*?\*/')
STRING_OR_TRAILING_COMMA: Final = re.compile(r'(?P<string>"(?:\\.|[^"\\])*")|,(?=\s*[}\]])')


def loads(text: str, *, thing: str) -> Any:
    """Parse a document, or raise FormatError if it is invalid. `thing` names it in the error."""
    for pattern in (STRING_OR_COMMENT, STRING_OR_TRAILING_COMMA):
        text = pattern.sub(lambda match: match["string"] or "", text)
    return json_text.loads(text, thing=thing)
