"""Handling of OpenID Connect claims from the ID token and the UserInfo endpoint.

Claims in the ID token take precedence over those from the UserInfo endpoint. An email address is
trusted only if the same source marks it as verified.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

USERNAME_CLAIM: Final = "preferred_username"
EMAIL_CLAIM: Final = "email"
_VERIFIED_CLAIM: Final = "email_verified"
# Microsoft Entra ID sends this claim instead of `email_verified`.
_ENTRA_VERIFIED_CLAIM: Final = "xms_edov"
_EMAIL_CLAIMS: Final = (EMAIL_CLAIM, _VERIFIED_CLAIM, _ENTRA_VERIFIED_CLAIM)


def get_verified_email(claims: Mapping[str, object]) -> str:
    """Return the verified email address in lowercase, or an empty string."""
    verified = claims.get(_VERIFIED_CLAIM, claims.get(_ENTRA_VERIFIED_CLAIM))
    address = claims.get(EMAIL_CLAIM)
    if isinstance(address, str) and str(verified).lower() in ("true", "1"):
        return address.lower()
    return ""


def needs_userinfo(claims: Mapping[str, object], required: Collection[str]) -> bool:
    """Return whether a required claim is missing or a required email is unverified.

    In that case the UserInfo endpoint may provide more information.
    """
    if any(claims.get(name) in (None, "") for name in required):
        return True
    return EMAIL_CLAIM in required and not get_verified_email(claims)


def merge_claims(claims: Mapping[str, object], userinfo: Mapping[str, object]) -> dict[str, object]:
    """Merge UserInfo claims into the claims of an ID token.

    The UserInfo claims are ignored unless they have the same subject.
    """
    if userinfo.get("sub") != claims.get("sub"):
        return dict(claims)
    # Take all email claims from one source, so that neither can vouch for the other's address.
    is_verified_only_in_userinfo = get_verified_email(userinfo) and not get_verified_email(claims)
    prefers_userinfo = is_verified_only_in_userinfo or EMAIL_CLAIM not in claims
    email_source = userinfo if prefers_userinfo else claims
    other_claims = {
        name: value for name, value in {**userinfo, **claims}.items() if name not in _EMAIL_CLAIMS
    }
    return other_claims | {
        name: email_source[name] for name in _EMAIL_CLAIMS if name in email_source
    }
