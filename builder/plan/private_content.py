"""Detect credentials by content, in text and in files with inconspicuous names.

Only unambiguous secrets are detected, namely private keys and tokens in their issuer's format.
Source code isn't scanned, because it may contain such patterns in order to recognize them.
"""

from __future__ import annotations

import re
from functools import cache
from typing import Final

from steadlib.limits import KIB

SCANNED_SIZE_MAX: Final = 64 * KIB  # The maximum size of a configuration file to scan.
SCANNED_SUFFIXES: Final = frozenset(
    {
        "",
        ".asc",
        ".cfg",
        ".cnf",
        ".conf",
        ".config",
        ".ini",
        ".json",
        ".list",
        ".local",
        ".md",
        ".properties",
        ".sql",
        ".toml",
        ".txt",
        ".xml",
        ".yaml",
        ".yml",
    }
)
# Maps keywords to a pattern. Every match contains one of the keywords, and searching for them first
# is about 100 times faster.
PATTERNS_BY_KEYWORDS: Final = {
    # A private key in PEM format.
    (b"PRIVATE KEY",): (
        rb"-----BEGIN (?:[A-Z0-9]+ )*PRIVATE KEY(?: BLOCK)?-----(?:\\n|\s)+[A-Za-z0-9+/]{16}"
    ),
    # AWS, except for the example key in its documentation.
    (b"AKIA", b"ASIA"): rb"\b(?:AKIA|ASIA)(?![0-9A-Z]{9}EXAMPLE)[0-9A-Z]{16}\b",
    # GitHub
    (b"ghp_", b"gho_", b"ghu_", b"ghs_", b"ghr_", b"github_pat_"): (
        rb"\b(?:gh[pousr]_[A-Za-z0-9]{36}|github_pat_\w{60})"
    ),
    (b"glpat-",): rb"\bglpat-[\w-]{20}",  # GitLab
    # npm and Yarn
    (b"npm_", b"_authToken", b"npmAuthToken"): (
        rb"""\bnpm_[A-Za-z0-9]{36}|_authToken\s*=\s*[\w-]{8}|\bnpmAuthToken:\s*["']?[\w-]{8}"""
    ),
    (b"pypi-AgE",): rb"\bpypi-AgE[\w-]{50}",  # PyPI
    (b"xox",): rb"\bxox[abeoprs]-[\w-]{10}",  # Slack
    (b"k_live_",): rb"\b[rs]k_live_[A-Za-z0-9]{16}",  # Stripe
    (b"SG.",): rb"\bSG\.[\w-]{22}\.[\w-]{43}",  # SendGrid
    (b"sk-",): rb"\bsk-(?:proj|svcacct|ant-api\d\d)-[\w-]{32}",  # OpenAI and Anthropic
    # Hugging Face, DigitalOcean
    (b"hf_", b"dop_v1_"): rb"\bhf_[A-Za-z]{34}\b|\bdop_v1_[0-9a-f]{64}\b",
    (b"kind: Secret",): rb"^kind: Secret[ \t\r]*$",  # Kubernetes
    # A kubeconfig file with a token or a client key.
    (b"kind: Config",): rb"^kind: Config\s[^\0]{0,9999}?^\s+(?:token|client-key-data): *\S{8}",
    (b"<servers>",): rb"<servers>[^\0]{0,9999}?<(?:password|passphrase)>[^<$\s]",  # Maven
    # Composer's auth.json
    (b'"http-basic"', b'"bearer"', b'"github-oauth"', b'"gitlab-token"'): (
        rb'"(?:http-basic|bearer|git(?:hub-oauth|lab-token))"\s*:\s*\{\s*"'
    ),
    # A password in an Ansible inventory.
    (b"ansible_",): rb"\bansible_(?:ssh_|become_|sudo_)?pass(?:word)?\s*[=:]\s*\w",
}

URL_CREDENTIALS: Final = re.compile(
    # "https://user:password@", or "https://TOKEN@" if the user name has at least 16 characters.
    r"(?P<before>\b[a-z][a-z0-9+.-]{0,20}://)(?:[^/\s\"'@]{0,200}:[^/\s\"'@${]{1,4000}|[^/\s\"'@:${]{16,4000})@"
    # A query parameter such as "?access_token=VALUE".
    r"|(?P<key>[?&][\w.-]{0,64}(?:token|secret|passw|signature|credential|api_?key|[?&]sig)[\w.-]{0,64}=)[^&\s\"'$#{]+",
    re.IGNORECASE,
)
URL_USERINFO: Final = re.compile(r"://[^/\s\"'@]+@")


def without_credentials(text: str) -> str:
    """Remove passwords and tokens from the URLs in a text."""
    # This shortcut applies to most lock files and is about 20 times faster.
    if "?" not in text and "&" not in text and not URL_USERINFO.search(text):
        return text
    return URL_CREDENTIALS.sub(_redact, text)


def _redact(match: re.Match[str]) -> str:
    """Keep only the URL's scheme or the parameter's name from a URL_CREDENTIALS match."""
    if match["before"]:
        return match["before"]
    return f"{match['key']}…"


def has_credentials(data: bytes) -> bool:
    """Return whether a file's contents include a private key or a token."""
    return any(
        any(word in data for word in words) and _compile(pattern).search(data) is not None
        for words, pattern in PATTERNS_BY_KEYWORDS.items()
    )


@cache
def _compile(pattern: bytes) -> re.Pattern[bytes]:
    return re.compile(pattern, re.MULTILINE)
