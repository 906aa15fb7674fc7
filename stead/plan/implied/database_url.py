"""Give the password in DATABASE_URL to a service with the bind `database_url`.

hart/runtime/database_url.py describes that bind. A URL that the user sets while the service has the
bind is kept. One from before is replaced, because adding the bind asks for that server.

A *client* is a service's login on a database server. A key's value is *stored* in the ring, and
*chosen* if the user has set it.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from hart.runtime.database_url import SSL_MODE_PATH, URL_BIND, URL_PATH
from stead.plan.implied.database_logins import Client, name_login_secret
from stead.plan.implied.inputs import Implied, Inputs, KeyPath
from stead.plan.lines import plan_risk
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.owners import FLEET_FILE


def imply_url(inputs: Inputs, client: Client, server_path: KeyPath) -> Iterator[Implied]:
    """Yield the password of the server and of the URL, and the variable that turns TLS off."""
    service, name = client.service, name_login_secret(client.service, client.kind)
    server_key = inputs.build_key(client.server, ".".join(server_path))
    is_chosen = inputs.is_chosen(service, URL_PATH)
    if is_chosen and (_has_server(inputs, client) or inputs.is_stated(service, URL_PATH)):
        if not inputs.is_stated(client.server, server_path):
            yield inputs.generate(name, [server_key])
        return
    url_key = inputs.build_key(service, ".".join(URL_PATH))
    secret = inputs.generate(name, [server_key, url_key]).secrets[name]
    if str(url_key) not in inputs.state.fleet.declaration.secret_names:
        secret = replace(secret, overwritten=(str(url_key),))
    yield Implied(secrets={name: secret})
    if is_chosen and inputs.is_running(service) and not inputs.is_running(client.server):
        risk = plan_risk(
            f"another database for {service}",
            f"its DATABASE_URL is replaced with that of {client.server}, which is empty",
            "remove `database` from stead.toml, or that bind from a fleet file",
        )
        yield Implied(risks=(risk,))
    # The server has no TLS, which Go's lib/pq requires by default. The variable works with all
    # drivers, whereas `sslmode` in the URL breaks SQLAlchemy with asyncpg.
    if service in inputs.needs and not inputs.needs[service].rejects_ssl_mode:
        yield inputs.offer(service, {SSL_MODE_PATH: "disable"})


def _has_server(inputs: Inputs, client: Client) -> bool:
    """Return whether the service has the server already. A converted project lacks the bind."""
    spec = inputs.state.get_group(inputs.get_group(client.service)).spec
    is_declared = client.server in inputs.state.fleet.declaration.services
    if inputs.fleet.owner != FLEET_FILE and is_declared:
        return True
    return spec is not None and any(bind.name == URL_BIND for bind in parse_spec(spec).binds)
