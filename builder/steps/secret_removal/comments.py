"""Remove the comments from source code and templates, so that only uses of a name remain."""

from __future__ import annotations

import re
from typing import Final

# A string is matched as a whole, because it may contain the characters that start a comment.
STRING: Final = r"""(?P<string>"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*')"""
HASH_COMMENT: Final = r"(?<!\S)#.*"
SLASH_COMMENT: Final = r"(?<![^\s;,{(])(?://.*|/\*[\s\S]*?\*/)"
DOCSTRING: Final = r'^[ \t]*"""[\s\S]*?"""'
TEMPLATE_COMMENT: Final = r"\{\{~?!(?:--[\s\S]*?--~?|[\s\S]*?)\}\}"
COMMENTS_BY_SUFFIX: Final = {
    ".py": (DOCSTRING, HASH_COMMENT),
    ".rb": (HASH_COMMENT,),
    ".ru": (HASH_COMMENT,),
    ".php": (SLASH_COMMENT, HASH_COMMENT),
}


def strip_code_comments(text: str, suffix: str) -> str:
    return _strip(text, COMMENTS_BY_SUFFIX.get(suffix, (SLASH_COMMENT,)))


def strip_template_comments(text: str) -> str:
    return _strip(text, (TEMPLATE_COMMENT, HASH_COMMENT))


def _strip(text: str, comments: tuple[str, ...]) -> str:
    pattern = "|".join((*comments, STRING))
    return re.sub(pattern, lambda match: match["string"] or "", text, flags=re.MULTILINE)
