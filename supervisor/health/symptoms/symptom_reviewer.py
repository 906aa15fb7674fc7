"""The point at which another feature completes the symptoms before they become incidents."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from supervisor.base.part import HostPart
from supervisor.model.symptom import Symptom


class SymptomReviewer(HostPart):
    """A part that knows further failures of the whole ring, and which symptom explains which."""

    def review(self, symptoms: Sequence[Symptom]) -> list[Symptom]:
        raise NotImplementedError


def review_symptoms(parts: Iterable[HostPart], symptoms: Sequence[Symptom]) -> list[Symptom]:
    reviewed = list(symptoms)
    for part in parts:
        if isinstance(part, SymptomReviewer):
            reviewed = part.review(reviewed)
    return reviewed
