"""Change the proxy's settings outside a revision: passwords, maintenance and projects' rules."""

from __future__ import annotations

from collections.abc import Mapping

from hart.toml import dumps
from stead.apply.ring import Ring
from steadlib.limits import FLEET_WAIT_S
from supervisor.client.login_name import get_login_name
from supervisor.model.messages.config import ApplyConfig
from supervisor.model.reverse_proxy import PROXY_GROUP


def change_rules(ring: Ring, rules: Mapping[str, Mapping[str, str]]) -> None:
    """Change rules, given by service and key, and wait until the proxies use them."""
    change_proxy_settings(ring, {"sites": rules})


def change_proxy_settings(ring: Ring, table: Mapping[str, object], *, waits: bool = True) -> None:
    """Merge a table into the proxy's configuration. `waits` waits until the proxies use it."""
    body, wait_s = dumps(table).encode(), FLEET_WAIT_S if waits else 0
    ring.send(ApplyConfig(group=PROXY_GROUP, body=body, by=get_login_name(), wait_s=wait_s))
