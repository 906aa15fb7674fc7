"""A stand-in for the reverse proxy of a simulated fleet, which responds to the hosts' checks."""

import hashlib
import ssl
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

from stead.hosts import certificates
from steadlib.messages import from_plain
from supervisor.base import clock
from supervisor.certificates import replacement
from supervisor.certificates.core.order_messages import OrderEvent
from supervisor.certificates.keeper import CertificateKeeper
from supervisor.certificates.pem import new_key
from supervisor.cluster.rollout import traffic_gate
from supervisor.model.reverse_proxy import PROXY_PACKAGE, WEB_SERVER, SiteResponse
from supervisor.model.template_rendering.rendering import get_proxy_routes
from supervisor.service import site_probe
from tests.support.certificates.self_signed import certificate_for
from tests.support.sim.fleet.patches import get_loop
from tests.support.sim.fleet.service import DEFAULTS, PACKAGE

PROXY = {
    "service.toml": "routes = true\n" + PACKAGE["service.toml"],
    "default.toml": DEFAULTS.replace("8080", "80") + "http-port = 80\nhttps-port = 443\n",
}


def get_certificate_path(host, domain):
    return host.root.service(WEB_SERVER) / f"data/certificates/{domain}/fullchain.pem"


def read_proxy_context(host):
    """Return the data with which a host's running proxy was last rendered, or an empty table."""
    proxy = host.internals.services.get(WEB_SERVER)
    if proxy is None or host.process(WEB_SERVER) is None or proxy.run.rendering is None:
        return {}
    return proxy.run.rendering.context


class Sites:
    """`statuses` has the response of each group. The proxies of the `stale` hosts have no key."""

    def __init__(self):
        self.statuses, self.stale, self.requests = {}, set(), []

    @asynccontextmanager
    async def begin_order(self, request, _):
        """Replace the process that orders a certificate."""
        key, now = new_key(), clock.wall()
        certificate = {
            "chain": certificate_for(request.name, key=key).decode(),
            "key": key.decode(),
            "begins": now,
            "ends": now + 90 * 86_400,
            "issuer": request.directory,
        }
        event = {"renewal": {"at": 0, "retry_s": 0}} if request.renewal_of else {}

        async def get_next():
            return from_plain(event or {"certificate": certificate}, OrderEvent, thing="event")

        yield SimpleNamespace(next=get_next)

    def read_served_fingerprint(self, domain, *_):
        host = get_loop().machine
        path = get_certificate_path(host, domain)
        if host.name in self.stale or not path.exists():
            return ""
        leaf = path.read_text().partition(ssl.PEM_FOOTER)[0] + ssl.PEM_FOOTER
        return hashlib.sha256(ssl.PEM_cert_to_DER_cert(leaf)).hexdigest()

    def request_page(self, domain, _, *, path, **options):
        host = get_loop().machine
        self.requests.append((host.name, domain + path))
        for route in get_proxy_routes(host.internals, host.internals.census):
            if domain in route.domains and path.startswith(route.path):
                status = self.statuses.get(route.group, 200) if route.addresses else 503
                return SiteResponse(status=status, group=route.group)
        return SiteResponse(status=404, group="none")


@contextmanager
def serving_sites(fleet):
    """Publish the proxy's package, and let commands wait for certificates in virtual time."""
    fleet.publish(f"{PROXY_PACKAGE}/1", PROXY)
    sites = Sites()
    virtual_time = SimpleNamespace(monotonic=lambda: fleet.world.now, sleep=fleet.wait)
    with (
        patch.object(certificates, "time", virtual_time),
        patch.object(CertificateKeeper.__init__, "__defaults__", (sites.begin_order,)),
        patch.object(replacement, "begin_order", sites.begin_order),
        patch.object(traffic_gate, "find_page_error", AsyncMock(return_value="")),
        patch.object(site_probe, "request_page", sites.request_page),
        patch.object(site_probe, "read_served_fingerprint", sites.read_served_fingerprint),
    ):
        yield sites
