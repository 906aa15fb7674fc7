"""The point at which another feature completes the symptoms before they become incidents.

A *symptom* is a present failure, which becomes an *incident* once it has lasted. The notifier calls
`review_symptoms` with all components of the supervisor.
"""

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
