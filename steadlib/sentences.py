"""Join a subject and what is said about it, such as an error's `thing` and `cause`."""

from typing import Final

# The verbs with which causes start.
_VERBS: Final = """
    accepts already also applies are arrives asks belong belongs came can cannot changed checks
    combines compares contain contains could creates declares defines depends did do does exceed
    exceeds exists exited failed finished follows has have holds includes is joined keep keeps lacks
    leaves lists looks lost matches may must names needs never overlap overrides points puts
    ran reads received redirects refers refused rejected require requires responded returned
    revokes runs sent serves sets shares shows specifies still stopped stores supports tried unpacks
    uses was were would
"""
VERBS: Final = frozenset(_VERBS.split())


def join_sentence(subject: str, text: str) -> str:
    """Return "web is not loaded" for a predicate, and "web: the disk is full" for a clause."""
    first_word = text.partition(" ")[0].rstrip(",:")
    return f"{subject} {text}" if first_word in VERBS else f"{subject}: {text}"
