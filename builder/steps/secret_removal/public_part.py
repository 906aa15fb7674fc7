"""Decide which content of an application file is safe to include in a package.

- A `.env` file is read by the application, so only the variables that hold secrets are removed.
- Package manager files have the passwords removed from their URLs.
- A file that only other tools read, such as a Compose file, is omitted if it contains a secret.
- A file that contains only credentials is omitted.
- Certificates and settings without secrets are kept, regardless of their names.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import PurePosixPath
from typing import Final

from builder.plan.private_content import (
    SCANNED_SUFFIXES,
    URL_CREDENTIALS,
    has_credentials,
    without_credentials,
)
from builder.plan.private_names import (
    ENV_FILE_NAME,
    ExclusionReason,
    get_exclusion_reason,
    is_example,
)
from hart.config import dotenv
from hart.config.secret_names import is_secret

DEPENDENCY_FILES: Final = re.compile(  # Files that list dependencies and their download locations.
    r"(?:package|composer|deno|direct_url)\.jsonc?|\.?package-lock\.json|npm-shrinkwrap\.json|pnpm-lock\.yaml|.+\.lock|\.modules\.yaml"
    r"|(?:requirements|constraints).*\.txt|pyproject\.toml|pipfile|gemfile|\.gitmodules|\.gitconfig|pip\.(?:conf|ini)|uv\.toml"
)
# Tool configuration files that the running application never reads.
TOOL_CONFIG_FILES: Final = re.compile(
    r"(?:docker-|podman-)?compose(?:[.\-_].+)?\.ya?ml|gradle\.properties|\.gitlab-ci\.ya?ml|\.yarnrc\.yml|\.?bunfig\.toml"
)
# Files that are private only if they contain a secret value.
SETTINGS_FILES: Final = re.compile(r"\.npmrc|\.envrc")
# Files in which every value is a secret unless it is a placeholder.
SECRETS_FILES: Final = re.compile(r"secrets?\.(?:ya?ml|json|toml|ini|properties|conf)")
PUBLIC_PEM: Final = re.compile(
    r"-----BEGIN (?:TRUSTED |X509 )?(?:CERTIFICATE|PUBLIC KEY|RSA PUBLIC KEY|CRL|DH PARAMETERS)"
)
# Matches `name = value` or `name: value`, with optional quotes, and the XML form `<tag>text</tag>`.
ASSIGNMENT: Final = re.compile(
    r"""(?P<name>[\w.-]+)["']?[ \t]*[:=][ \t]*["']?(?P<value>[^\s"',#]+)"""
    r"|<(?P<tag>[\w.-]+)>(?P<text>[^<\s]+)</"
)
# Matches a value that is filled in later, such as $VAR, ${VAR}, $(cmd), {{ x }}, <%= x %>, %(x)s or
# @VAR@.
PLACEHOLDER: Final = re.compile(r"\$\{?[A-Za-z_]|.*(?:\$[{(]|\{\{|<%|%\(|@[A-Z_]+@)")
# A template expression. Any assignment inside it is code rather than a setting.
EXPRESSION: Final = re.compile(r"\{\{.*?\}\}|\{%.*?%\}|<%.*?%>")
# Matches values such as 3600, 15m, true and none.
NUMBER_OR_KEYWORD: Final = re.compile(r"(?i)\d{1,9}[a-z]{0,2}|true|false|null|none|yes|no")
# Variables that only describe a secret, and those that frameworks publish in web pages.
NON_SECRET_NAME: Final = re.compile(
    r"(?i).*_(?:file|path|ttl|lifetime|expir\w*|length|size|name|id|ids|type|algorithm|header|enabled|prefix|issuer|days|hours|minutes|seconds)"
    r"|(?:next_|nuxt_|expo_)?public_.+|(?:vite|react_app|gatsby)_.+"
)


def has_sensitive_name(parts: Sequence[str]) -> bool:
    """Return whether a file's path suggests that it may contain a secret."""
    name = parts[-1].lower()
    patterns = (ENV_FILE_NAME, DEPENDENCY_FILES, TOOL_CONFIG_FILES, SETTINGS_FILES)
    return any(pattern.fullmatch(name) for pattern in patterns) or is_private(parts)


def is_private(parts: Sequence[str]) -> bool:
    """Return whether the name of a file or any parent directory indicates credentials."""
    return any(
        get_exclusion_reason(parts[:length]) is ExclusionReason.CREDENTIALS
        for length in range(1, len(parts) + 1)
    )


def is_env_file(name: str) -> bool:
    """Return whether the name is that of a `.env` file, other than an example."""
    return ENV_FILE_NAME.fullmatch(name.lower()) is not None and not is_example(name)


def may_be_settings(name: str) -> bool:
    """Return whether files with this extension are scanned for private keys and tokens."""
    return PurePosixPath(name).suffix.lower() in SCANNED_SUFFIXES


def extract_public_content(parts: Sequence[str], data: bytes) -> bytes | None:
    """Return the content that is safe to package, or None if the file must be omitted.

    `parts` holds the components of the file's path within the application.
    """
    name = parts[-1].lower()
    text = data.decode("utf-8", "surrogateescape")
    if is_env_file(name):
        return strip_env_secrets(text).encode("utf-8", "surrogateescape")
    if DEPENDENCY_FILES.fullmatch(name):
        return without_credentials(text).encode("utf-8", "surrogateescape")
    if TOOL_CONFIG_FILES.fullmatch(name) or SETTINGS_FILES.fullmatch(name):
        return None if assigns_secret(text) else data
    if SECRETS_FILES.fullmatch(name):
        values = (match["value"] or match["text"] for match in ASSIGNMENT.finditer(text))
        return data if all(PLACEHOLDER.match(value) for value in values) else None
    if (
        name.endswith(".txt")
        and any(map(PLACEHOLDER.match, text.splitlines()))
        and not assigns_secret(EXPRESSION.sub("{{}}", text))
    ):
        return data  # This is a text template, such as an email about a user's password.
    if is_private(parts):
        return data if PUBLIC_PEM.match(text) and not has_credentials(data) else None
    return None if has_credentials(data) else data


def strip_env_secrets(text: str) -> str:
    """Remove the secret variables from the text of a `.env` file.

    If the file has secrets, its comments are removed too, because they may contain old secrets.
    """
    if not assigns_secret(text) and not find_env_secrets(text):
        return text
    settings = dotenv.read(text)
    return "".join(
        f"{line}\n"
        for name, line in settings.source_text.items()
        if not has_secret(name, settings.values[name])
    )


def find_env_secrets(text: str) -> dict[str, str]:
    """Return the variables in a `.env` file that hold secrets."""
    return {
        name: value for name, value in dotenv.read(text).values.items() if has_secret(name, value)
    }


def assigns_secret(text: str) -> bool:
    """Return whether the text contains a literal secret rather than a variable reference."""
    if URL_CREDENTIALS.search(text) is not None:
        return True
    if has_credentials(text.encode("utf-8", "surrogateescape")):
        return True
    return any(
        has_secret(match["name"] or match["tag"], match["value"] or match["text"])
        for match in ASSIGNMENT.finditer(text)
    )


def has_secret(name: str, value: str) -> bool:
    """Return whether a variable's value is a secret."""
    if not value or PLACEHOLDER.match(value):
        return False
    if URL_CREDENTIALS.search(value) or has_credentials(value.encode("utf-8", "surrogateescape")):
        return True
    if NUMBER_OR_KEYWORD.fullmatch(value) and "pass" not in name.lower():
        return False
    return is_secret(name) and not NON_SECRET_NAME.fullmatch(name)
