"""Tests for falling back to the newest configuration version that a release accepts."""

from __future__ import annotations

import pytest

from steadlib.errors import ConfigError, ServiceError, TemplateError
from supervisor.model.groups.config import ConfigDocument
from supervisor.model.template_rendering.config_fallback import apply_newest_valid

# Versions 7, 6 and 2, in order of preference. None means running without a group configuration.
DOCUMENTS = [ConfigDocument(7, "seven"), ConfigDocument(6, "six"), ConfigDocument(2, "two"), None]
REJECTION = (
    "configuration version 7 was not applied ({}): configuration of web.default does not like 7"
)


def reject_versions(*invalid_versions: int | None) -> object:
    """Return a callback that fails for the given versions.

    Version 6 fails with a template error, to show that both kinds of error cause a fallback.
    """

    def attempt(document: ConfigDocument | None) -> str:
        number = document.version if document is not None else None
        if number in invalid_versions:
            raise (TemplateError if number == 6 else ConfigError)(
                "configuration of web.default", f"does not like {number}"
            )
        return f"runs with {number}"

    return attempt


@pytest.mark.parametrize(
    ("invalid_versions", "result", "effective_version", "rejection"),
    [
        ((), "runs with 7", 7, ""),
        (
            (7,),
            "runs with 6",
            6,
            REJECTION.format("using version 6"),
        ),
        (
            (7, 6),
            "runs with 2",
            2,
            REJECTION.format("using version 2"),
        ),
        (
            (7, 6, 2),
            "runs with None",
            0,
            REJECTION.format("using no group configuration"),
        ),
    ],
)
def test_newest_valid_version_is_used_and_rejection_is_explained(
    invalid_versions: tuple[int, ...], result: str, effective_version: int, rejection: str
) -> None:
    applied = apply_newest_valid(DOCUMENTS, reject_versions(*invalid_versions))  # type: ignore[arg-type]
    assert (
        applied.result,
        applied.effective_version,
        applied.newest_version,
        applied.rejection_reason,
    ) == (
        result,
        effective_version,
        7,
        rejection,
    )


def test_newest_error_is_raised_if_no_version_is_valid() -> None:
    with pytest.raises(ConfigError, match="does not like 7"):
        apply_newest_valid(DOCUMENTS, reject_versions(7, 6, 2, None))  # type: ignore[arg-type]


def test_unrelated_error_stops_the_fallback() -> None:
    """A bind that is missing is not a reason to run with an older configuration."""
    tried = []

    def attempt(document: ConfigDocument | None) -> None:
        tried.append(document)
        raise ServiceError("service web", "waits for bind redis")

    with pytest.raises(ServiceError):
        apply_newest_valid(DOCUMENTS, attempt)
    assert tried == DOCUMENTS[:1]
