"""Translate AWS API errors, such as missing permissions or throttling, to Stead errors.

Each error keeps the AWS error code in `data["code"]`, so that callers can recognize the errors they
expect.
"""

from __future__ import annotations

from typing import Final

from steadlib.errors import DeniedError, InputError, NotFoundError, SteadError, UnavailableError
from steadlib.recovery import (
    THROTTLING_CODES,
    Recovery,
    classify_error,
    classify_error_response,
    classify_status,
)

ACCESS_DENIED_CODES: Final = frozenset(
    {
        "AccessDenied",
        "AccessDeniedException",
        "403",
        "UnauthorizedOperation",
        "NotAuthorized",
        "Client.UnauthorizedOperation",
    }
)
INVALID_CREDENTIALS_CODES: Final = frozenset(
    {
        "AuthFailure",
        "InvalidClientTokenId",
        "UnrecognizedClientException",
        "IncompleteSignature",
        "SignatureDoesNotMatch",
        "InvalidAccessKeyId",
    }
)
EXPIRED_CODES: Final = frozenset(
    {"ExpiredToken", "ExpiredTokenException", "RequestExpired", "RequestTimeTooSkewed"}
)

# IAM prefixes that differ from the service's signing name.
IAM_PREFIXES: Final = {"monitoring": "cloudwatch"}
ACTION_OVERRIDES: Final = {
    "s3:DeleteObjects": "s3:DeleteObjectVersion",  # Stead always names the versions.
    "s3:GetBucketEncryption": "s3:GetEncryptionConfiguration",
    "s3:HeadObject": "s3:GetObject",
    "s3:ListObjectVersions": "s3:ListBucketVersions",
}


def get_iam_action(signing_name: str, operation: str) -> str:
    """Return the IAM action for an operation, such as `ec2:DescribeInstances`."""
    action = f"{IAM_PREFIXES.get(signing_name, signing_name)}:{operation}"
    return ACTION_OVERRIDES.get(action, action)


def build_denial(subject: str, cause: str, advice: str, **data: object) -> DeniedError:
    """Return the error for credentials that are missing, or that AWS does not accept."""
    return DeniedError(subject, cause, next=advice, error_code="", cloud="aws", **data)


def is_denied_by_aws(error: SteadError) -> bool:
    """Return whether AWS denied a call, rather than a host that denied a login or a command."""
    return isinstance(error, DeniedError) and error.data.get("cloud") == "aws"


def translate_error(permission: str, code: str, message: str, *, status: int) -> SteadError:
    """Return the Stead error for an AWS error response.

    `permission` is the call's IAM action, such as `ec2:DescribeInstances`, and `status` is the HTTP
    status.
    """
    subject = f"AWS {permission}"
    if code in ACCESS_DENIED_CODES:
        return build_denial(
            subject,
            "this host's IAM role is not allowed to perform this action",
            f"allow {permission} in the role's policy",
            code=code,
            why=message,
        )
    if code in INVALID_CREDENTIALS_CODES:
        return build_denial(
            subject,
            f"the credentials are not valid ({code})",
            "check the instance's IAM role and the AWS_* variables",
            code=code,
        )
    if code in EXPIRED_CODES:
        return build_denial(
            subject,
            f"the credentials or the signature have expired ({code})",
            "check this host's clock: timedatectl",
            code=code,
        )
    if code in THROTTLING_CODES:
        return UnavailableError(
            subject,
            "rate limit exceeded for this account and region; the request will be retried",
            code=code,
        )
    # The response to a HEAD request has no body, so its code is only the status.
    if "NotFound" in code or code.startswith(("NoSuch", "ResourceNotFound", "404")):
        return NotFoundError(subject, message or code, code=code)
    if classify_error_response(status, code) is Recovery.TRANSIENT:
        return UnavailableError(subject, f"AWS service error: {message or code}", code=code)
    return InputError(subject, f"{code}: {message}" if message else code, code=code)


def classify_call_error(error: Exception) -> Recovery:
    """Return when to retry a call that received no response.

    A botocore connection error wraps an aiohttp error, which wraps an OSError. All other botocore
    errors are caused by this host's settings.
    """
    # botocore stores the wrapped error in `kwargs`. Without one, this is the error itself.
    inner = getattr(error, "kwargs", {}).get("error", error)
    # An HTTP status here comes from a proxy.
    if isinstance(status := getattr(inner, "status", None), int):
        return classify_status(status)
    os_error = getattr(inner, "os_error", inner)
    if isinstance(os_error, OSError):
        return classify_error(os_error)
    is_connection_error = inner is not error
    return Recovery.TRANSIENT if is_connection_error else Recovery.NEEDS_OPERATOR
