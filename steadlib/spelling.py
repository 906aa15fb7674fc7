"""Suggest corrections for misspelt names."""

from __future__ import annotations

from collections.abc import Iterable
from difflib import SequenceMatcher, get_close_matches
from typing import Final

MIN_SIMILARITY: Final = 0.6  # The minimum similarity, from 0 to 1. This is difflib's default.


def find_nearest(name: str, candidates: Iterable[str]) -> str | None:
    """Return the candidate most similar to `name`, or None if none is similar.

    A candidate also matches if it is the only one that starts with `name`.
    """
    names = sorted(set(candidates) - {name})
    folded = {candidate.casefold(): candidate for candidate in names}
    if matches := get_close_matches(name.casefold(), folded, n=1):
        return folded[matches[0]]
    completions = [candidate for candidate in names if len(name) > 1 and candidate.startswith(name)]
    return completions[0] if len(completions) == 1 else None


def find_nearest_pair(name: str, candidates: Iterable[str], separator: str) -> str | None:
    """Return the closest `origin/name` or `service.group` candidate, or None.

    The two parts are compared separately, so that a shared group alone does not make names similar.
    The same package in another origin and the same service in another group both match.
    """
    name_index = 1 if separator == "/" else 0  # The index of the package or service name.
    typed_parts = name.casefold().split(separator)
    if len(typed_parts) != 2:
        return None
    scope_index = 1 - name_index  # The index of the origin or group.
    name_similarity = Similarity(typed_parts[name_index])
    scope_similarity = Similarity(typed_parts[scope_index])
    matches = []
    for candidate in sorted(set(candidates) - {name}):
        parts = candidate.casefold().split(separator)
        if len(parts) != 2:
            continue
        scope_score = scope_similarity.score_against(parts[scope_index])
        if parts[name_index] == typed_parts[name_index]:
            matches.append((1.0, scope_score, candidate))
        elif scope_score and (name_score := name_similarity.score_against(parts[name_index])):
            matches.append((name_score, scope_score, candidate))
    if not matches:
        return None
    _, _, best_candidate = max(matches, key=lambda match: match[:2])  # Compare only the scores.
    return best_candidate


class Similarity:
    """A scorer that compares one string with many others.

    Cheap checks of length and characters rule out most candidates.
    """

    def __init__(self, text: str) -> None:
        self._matcher = SequenceMatcher(None, "", text)
        # Cache the scores, because many names share an origin or a group.
        self._scores = dict[str, float]()

    def score_against(self, other: str) -> float:
        """Return a similarity between `MIN_SIMILARITY` and 1, or 0 if it is lower."""
        score = self._scores.get(other)
        if score is None:
            matcher = self._matcher
            matcher.set_seq1(other)
            may_be_similar = (
                matcher.real_quick_ratio() >= MIN_SIMILARITY
                and matcher.quick_ratio() >= MIN_SIMILARITY
            )
            ratio = matcher.ratio() if may_be_similar else 0.0
            score = self._scores[other] = ratio if ratio >= MIN_SIMILARITY else 0.0
        return score


def did_you_mean(name: str, candidates: Iterable[str]) -> str:
    """Return a message suffix such as `; did you mean web?`, or "" if nothing matches."""
    separator = next((character for character in "/." if character in name), "")
    suggestion = (
        find_nearest_pair(name, candidates, separator)
        if separator
        else find_nearest(name, candidates)
    )
    return f"; did you mean {suggestion}?" if suggestion else ""


def find_intended_name(name: str, candidates: Iterable[str]) -> str | None:
    """Return the intended name of a misnamed file, or None.

    A file is misnamed if it differs from a candidate only in letter case or by the hidden `.txt`
    extension that Windows adds.
    """
    candidates = tuple(candidates)
    folded_name = name.casefold()
    variants = (folded_name, folded_name.removesuffix(".txt"))
    if name in candidates:
        return None
    return next((candidate for candidate in candidates if candidate.casefold() in variants), None)
