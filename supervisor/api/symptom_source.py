"""The interface through which a background part reports its failures."""

from collections.abc import Iterable

from supervisor.base.part import HostPart
from supervisor.model.symptom import Symptom


class SymptomSource(HostPart):
    async def list_symptoms(self) -> Iterable[Symptom]:
        """Return the current symptoms. The host calls this periodically, and publishes them."""
        raise NotImplementedError
