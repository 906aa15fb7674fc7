"""Let simulated hosts run isolated services, although they have neither users nor a firewall.

The specs reach the hosts as usual, but nothing enforces them. The lab tests that part.
"""

from unittest.mock import patch

from supervisor.features.fleet.verdict import protection_checks


def assuming_isolation():
    return patch.object(protection_checks, "check_firewall", lambda *_: ())
