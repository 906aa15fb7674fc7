"""The variables that make common servers believe the reverse proxy's X-Forwarded-* headers."""

from typing import Final

TRUSTED_ADDRESSES_VARIABLE: Final = "FORWARDED_ALLOW_IPS"  # Gunicorn and Uvicorn read it.
# These are for a service that only the proxies can reach, on whichever hosts they run.
PROXY_TRUST: Final = {
    TRUSTED_ADDRESSES_VARIABLE: "*",
    "ASPNETCORE_FORWARDEDHEADERS_ENABLED": "true",
    "SERVER_FORWARD_HEADERS_STRATEGY": "native",  # Spring Boot reads it.
}
