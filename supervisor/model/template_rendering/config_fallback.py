"""Find the newest configuration document that is valid for a release.

A document is one version of a service group's configuration. An invalid document never prevents a
service from running, because earlier versions are tried in turn. (In Habitat, one bad document
blocks a group indefinitely.) The version in effect is always reported, together with the reason why
a newer one was rejected.

Only configuration and template errors cause a fallback. A missing bind or a full disk does not make
a document invalid.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec import Struct

from steadlib.errors import InputError
from supervisor.model.groups.config import NO_REVISION, ConfigDocument


class AcceptedConfig[T](Struct, frozen=True):
    """The document that `apply_newest_valid` accepted, and the result of its `attempt` callback.

    `rejection_reason` explains why the newest document was rejected, and is otherwise empty.
    """

    result: T
    document: ConfigDocument | None
    newest_version: int
    rejection_reason: str = ""

    @property
    def effective_version(self) -> int:
        return self.document.version if self.document is not None else NO_REVISION


def apply_newest_valid[T](
    candidates: Sequence[ConfigDocument | None], attempt: Callable[[ConfigDocument | None], T]
) -> AcceptedConfig[T]:
    """Return the first document for which `attempt` succeeds, or raise the first error.

    `candidates` is ordered newest first, and None stands for no group configuration.
    """
    assert candidates
    newest = candidates[0].version if candidates[0] is not None else NO_REVISION
    first_error: InputError | None = None
    for document in candidates:
        try:
            result = attempt(document)
        except InputError as error:
            if first_error is None:
                first_error = error
        else:
            rejection = ""
            if first_error is not None:
                rejection = describe_fallback(newest, document, first_error)
            return AcceptedConfig(result, document, newest, rejection)
    assert first_error is not None
    raise first_error


def describe_fallback(newest: int, document: ConfigDocument | None, error: InputError) -> str:
    """Describe which version is in use and why the newest was rejected."""
    instead = (
        f"using version {document.version}"
        if document is not None
        else "using no group configuration"
    )
    return f"configuration version {newest} was not applied ({instead}): {error}"
