"""Validate `stead sup run --role` and `--role-key`.

`--role` claims a role of the fleet for this host. `--role-key` is the URL of a key pair that all
instances of a role share, with which a new one reads the role's secrets from the ring snapshot.
"""

import re

from steadlib.errors import UsageError
from supervisor.model.role_names import validate_role
from supervisor.model.settings import Settings


def check_role_options(settings: Settings) -> None:
    for role in settings.roles:
        validate_role(role)
    scheme = settings.ring_snapshot.partition(":")[0]
    is_valid = scheme and re.fullmatch(
        rf"{re.escape(scheme)}://[^/\s]+/\S*[^/\s]", settings.role_key
    )
    if settings.role_key and not is_valid:
        raise UsageError(
            "--role-key",
            "needs --ring-snapshot, and a URL of the same kind",
            next="use --ring-snapshot s3://BUCKET/prod.snapshot --role-key s3://BUCKET/roles/ROLE",
        )
