"""Refuse to work with a host, a client or a depot whose Stead is older than OLDEST_VERSION.

This is the only support for such versions. Their stored data stays readable.
"""

from steadlib.errors import ConflictError, ErrorCode
from steadlib.version import OLDEST_VERSION, UPGRADE_THROUGH_OLDEST, is_too_old


def build_too_old_error(subject: str, version: str = "") -> ConflictError:
    """Return the refusal. `version` is empty if the subject is known only to be too old."""
    name = f"Stead {version}" if version else f"a version of Stead before {OLDEST_VERSION}"
    # A depot sends no next step, so the cause includes the way out.
    return ConflictError(
        subject,
        f"runs {name}, and must be upgraded through {OLDEST_VERSION}",
        next=UPGRADE_THROUGH_OLDEST,
        error_code=ErrorCode.VERSION_TOO_OLD,
    )


def require_supported_version(subject: str, version: str) -> None:
    if is_too_old(version):
        raise build_too_old_error(subject, version)
