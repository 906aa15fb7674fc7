"""Deal with the secrets that the lost hosts know, when a restore gives a project a new ring.

As after the removal of a lost host, the generated database passwords are replaced. Any other secret
comes from elsewhere or may encrypt data, so it stays valid, and the command names it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from hart.config.secret_generation import generate_secret
from hart.runtime.database_url import URL_PATH, is_password
from stead.cli.project.saved_variables import read_generated_secrets, read_saved_variables
from stead.files.project_file import Project
from stead.hosts.departure_rules import BACKUP_KEYS, TLS_KEYS
from stead.hosts.site_settings import NO_AUTHORITY
from supervisor.model.backups.tasks import SavedGroup

URL_KEY: Final = ".".join(URL_PATH)


def renew_copied_password(saved: SavedGroup) -> tuple[SavedGroup, str]:
    """Put a new password into the variables that a user has copied from DATABASE_URL.

    Return the settings and that password, which is "" if no other variable has the former one.
    """
    if (former := _find_generated_password(saved)) is None:
        return saved, ""
    others = {name: value for name, value in saved.secrets.items() if name != URL_KEY}
    if not any(former in text for text in (saved.config, *others.values())):
        return saved, ""
    password = generate_secret()
    secrets = {name: value.replace(former, password) for name, value in saved.secrets.items()}
    return replace(saved, config=saved.config.replace(former, password), secrets=secrets), password


def _find_generated_password(saved: SavedGroup) -> str | None:
    value = saved.secrets.get(URL_KEY, "") if URL_PATH in saved.file_keys else ""
    if is_password(value):
        return value
    return urlsplit(value).password  # Stead 0.5.0 has stored the whole URL.


def describe_exposure(
    project: Project, saved: SavedGroup, servers: Mapping[str, SavedGroup]
) -> list[str]:
    """Say which secrets are replaced, and which stay. `servers` has their settings by service."""
    _, secrets = read_saved_variables(saved, str(project.group), {})
    kept = {key.removeprefix("env.") for key in (*secrets, *read_generated_secrets(saved))}
    for name, settings in servers.items():
        _, secrets = read_saved_variables(settings, f"{name}.default", {})
        kept.update(f"{key} of {name}" for key in secrets)
    kept.add(BACKUP_KEYS)
    if project.domains and project.certificate_authority != NO_AUTHORITY:
        kept.add(TLS_KEYS)
    lines = []
    if servers:
        lines.append(
            "the databases get new passwords, because the former hosts know the old ones; any "
            "copy that you use elsewhere stops working"
        )
    names = ", ".join(sorted(kept))
    return [*lines, f"the former hosts keep these secrets, valid until you change them: {names}"]
