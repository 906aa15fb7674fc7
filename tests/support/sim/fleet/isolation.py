"""Let simulated hosts run isolated services, although they have neither users nor a firewall.

The specs reach the hosts as usual, but nothing enforces them. The lab tests that part.
"""

from contextlib import contextmanager
from unittest.mock import patch

from supervisor.health import isolation_checks
from supervisor.service.role_credentials import RoleCredentials


@contextmanager
def assuming_isolation():
    with (
        patch.object(isolation_checks, "check_firewall", lambda *_: ()),
        patch.object(RoleCredentials, "unenforced_reason", ""),
    ):
        yield
