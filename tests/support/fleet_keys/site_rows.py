"""The keys of sites and load balancers. The observers read what the proxy's process is given."""

import json
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

from supervisor.certificates.core.order_messages import OrderEvent, OrderFailure
from supervisor.model.reverse_proxy import PROXY_GROUP, PROXY_PACKAGE, WEB_SERVER
from tests.support.fleet_keys.row import A_FLAG, Meaningless, Row
from tests.support.fleet_keys.simulated_stage import command, reload
from tests.support.sim.fleet.balancer import Balancer
from tests.support.sim.fleet.sites import PROXY, Sites, get_certificate_path, serving_sites

SHOP, WWW = "shop.example.org", "www.example.org"
PLAIN = 'fleet.certificates = "none"\nservice.web.warm_up = 1\n'
SITE = f'{PLAIN}service.web.domains = ["{SHOP}", "{WWW}"]\n'
SECURE_SITE = f'service.web = {{ domains = ["{SHOP}"], warm_up = 1 }}\n'
CA, NO_CA = "https://ca.test/directory", "https://nowhere.test/directory"
PROXY_INPUT = {
    "config/proxy.json": '{"routes": {{toJson routes}}, "settings": {{toJson cfg}} }',
    "hooks/reconfigure": "#!/bin/sh\ntrue\n",
}


def serve_sites(stage):
    stage.sites = stage.stack.enter_context(serving_sites(stage.fleet))
    stage.fleet.publish(f"{PROXY_PACKAGE}/2", PROXY | PROXY_INPUT)


def read_proxy(stage):
    host = stage.hosts[0]
    if host.process(WEB_SERVER) is None:
        return {"routes": [], "settings": {}}
    return json.loads((host.root.service(WEB_SERVER) / "config/proxy.json").read_text())


def list_routes(stage):
    routes = (route for route in read_proxy(stage)["routes"] if route["addresses"])
    return sorted(domain + route["path"] for route in routes for domain in route["domains"])


def read_rule(key):
    return lambda stage: read_proxy(stage)["settings"].get("sites", {}).get("web", {}).get(key)


def unset(group, key):
    return command("config", "apply", group, "--unset", key)


def choose_authority(*arguments):
    return command("certificate", "authority", PROXY_GROUP, *arguments)


def notices_a_failing_home_page(stage):
    """This key's only effect is on the verdict, so the exit code is what there is to observe."""
    stage.sites.statuses["web.default"] = 500
    is_noticed = stage.check().returncode != 0
    stage.sites.statuses.clear()
    stage.fleet.wait(70)
    return is_noticed


def describe_order(request):
    path = request.trust_anchor_path
    return {"issuer": request.directory, "trust": Path(path).read_text() if path else ""}


def serve_authorities(stage):
    """Let the CAs issue certificates, except NO_CA, and remember how each was ordered."""
    stage.orders, begin_order = {}, Sites.begin_order
    for name in ("one", "two"):
        (stage.directory / f"{name}.pem").write_text(name)

    @asynccontextmanager
    async def record_order(sites, request, progress):
        async with begin_order(sites, request, progress) as order:
            event = await order.next()
        if request.directory == NO_CA:
            event = OrderEvent(error=OrderFailure("connection", "the name does not resolve"))
        elif event.certificate is not None:
            stage.orders[event.certificate.chain] = describe_order(request)
        yield SimpleNamespace(next=AsyncMock(return_value=event))

    stage.patch(Sites, "begin_order", record_order)
    serve_sites(stage)


def renew(stage):
    """Renew the site's certificate, and return the order of the proxy's new one, if it gets one."""
    earlier = set(stage.orders)
    stage.hosts[0].stead("certificate", "renew", PROXY_GROUP, SHOP)
    stage.fleet.wait(30)
    chain = get_certificate_path(stage.hosts[0], SHOP).read_text()
    return {} if chain in earlier else stage.orders[chain]


def declare_trust(file, directory):
    return Row(
        key="fleet.certificates-trust",
        file=file,
        prepare=serve_authorities,
        observe=lambda stage: renew(stage).get("trust"),
        unset="",
        values=[("one.pem", "one"), ("two.pem", "two")],
        dangling=["nothing.pem"],
        undo=[choose_authority(directory, "--agree-tos"), choose_authority("none")],
    )


def provide_target_groups(stage):
    fleet, respond = stage.fleet, stage.fleet.aws.respond
    stage.balancers = {name: Balancer(fleet.world, lambda _: True) for name in ("blue", "green")}

    def respond_for_group(operation, request):
        if operation == "DescribeTargetGroups":
            names = stage.balancers.keys() & request["Names"]
            groups = [{"TargetGroupArn": x, "TargetGroupName": x, "Port": 8080} for x in names]
            return {"TargetGroups": groups}
        if "TargetGroupArn" in request:
            fleet.aws.balancer = stage.balancers[request["TargetGroupArn"]]
        return respond(operation, request)

    stage.patch(fleet.aws, "respond", respond_for_group)


ROWS = [
    Row(
        key="fleet.certificates",
        file=SECURE_SITE,
        prepare=serve_authorities,
        observe=lambda stage: renew(stage).get("issuer"),
        unset="https://acme-v02.api.letsencrypt.org/directory",
        values=[(CA, CA), ("internal", "internal")],
        dangling=[NO_CA, "nobody"],
        undo=[choose_authority("none"), choose_authority("internal")],
    ),
    declare_trust(f'{SECURE_SITE}fleet.certificates = "{CA}"', CA),
    declare_trust(SECURE_SITE, "letsencrypt"),
    Row(
        key="service.domains",
        file=PLAIN,
        prepare=serve_sites,
        observe=list_routes,
        unset=[],
        values=[([SHOP], [f"{SHOP}/"]), ([WWW], [f"{WWW}/"])],
        dangling=[["not a domain"]],  # The row of check-from-outside has one that DNS lacks.
        undo=[unset("web.default", "web"), command("svc", "stop", WEB_SERVER)],
    ),
    Row(
        key="service.paths",
        file=f'{PLAIN}service.web.domains = ["{SHOP}"]',
        prepare=serve_sites,
        observe=list_routes,
        unset=[f"{SHOP}/"],
        values=[(["/v1"], [f"{SHOP}/v1"]), (["/v2"], [f"{SHOP}/v2"])],
        dangling=[["no slash"]],
        undo=[unset("web.default", "web.paths")],
    ),
    Row(
        key="service.canonical-domain",
        file=SITE,
        prepare=serve_sites,
        observe=read_rule("canonical-domain"),
        unset=None,
        values=[(SHOP, SHOP), (WWW, WWW)],
        dangling=["other.example.org"],
        undo=[unset(PROXY_GROUP, "sites")],
    ),
    Row(
        key="fleet.trusted-proxies",
        file=SITE,
        prepare=serve_sites,
        observe=lambda stage: read_proxy(stage)["settings"].get("trusted-proxies"),
        unset=None,
        values=[(["10.1.0.0/16"], ["10.1.0.0/16"]), (["10.2.0.0/16"], ["10.2.0.0/16"])],
        dangling=[["the-balancer"]],
        undo=[unset(PROXY_GROUP, "trusted-proxies")],
    ),
    Row(
        key="service.check-home-page",
        file=SITE,
        prepare=serve_sites,
        observe=notices_a_failing_home_page,
        unset=True,
        values=[(False, False), (True, True)],
        dangling=A_FLAG,
        undo=Meaningless("only the file has this setting, and no command changes it"),
    ),
    Row(
        key="service.load_balancers",
        prepare=provide_target_groups,
        observe=lambda stage: [name for name, group in stage.balancers.items() if group.healthy],
        unset=[],
        values=[(["aws-target-group:blue"], ["blue"]), (["aws-target-group:green"], ["green"])],
        dangling=[["aws-target-group:nothing"], ["no-such-kind:blue"]],
        undo=[reload("--load-balancer="), lambda stage: stage.balancers["blue"].deregister("h1")],
    ),
]
