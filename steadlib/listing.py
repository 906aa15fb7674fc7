"""Shorten long lists for messages."""

from collections.abc import Sequence


def summarize_names(
    names: Sequence[str], count: int = 0, *, limit: int = 3, are_clauses: bool = False
) -> str:
    """Join the first `limit` names and summarize the rest, as in "a, b, c and 2 more".

    If `names` is incomplete, pass the total number of names as `count`. Clauses may contain commas,
    so they are separated by semicolons: "a; b; c; and 2 more".
    """
    separator, conjunction = ("; ", "; and") if are_clauses else (", ", " and")
    omitted = max(count, len(names)) - limit
    listed = separator.join(names[:limit])
    return f"{listed}{conjunction} {omitted} more" if omitted > 0 else listed
