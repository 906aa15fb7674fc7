"""Tests that on shutdown a reverse proxy finishes its requests before its backends stop."""

from __future__ import annotations

from pathlib import Path

from hart.root import Root
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, SERVICE_TOML, install_package
from tests.support.supervisor.simulated_programs import HANGS
from tests.support.supervisor.simulated_supervisor import simulated


def test_backend_is_signalled_only_after_proxy_has_stopped(tmp_path: Path) -> None:
    """A service without domains is not behind the proxy, so it stops immediately."""
    root = Root(tmp_path)
    install_package(
        root,
        "t/app/1.0/20260101000000",
        metafiles={"default.toml": f"port = 80\n{DEFAULT_TOML}", "EXPORTS": "port=port\n"},
    )
    install_package(
        root, "t/proxy/1.0/20260101000000", metafiles={"service.toml": "routes = true\n"}
    )
    install_package(root, "t/other/1.0/20260101000000", metafiles={"service.toml": SERVICE_TOML})
    with simulated(root) as host:
        # The proxy ignores the stop signal, so that it takes a while to stop.
        host.stub_hook("proxy", "run", HANGS)
        for name in ("app", "proxy", "other"):
            host.load(f"t/{name}")
        host.apply("app.default", 1, 'web.domains = "shop.example.org"\n')
        host.stop_all()
        proxy_down_at = host.internals.services["proxy"].machine.state_since
        signalled_at = {
            name: next(
                step.at
                for step in reversed(host.internals.services[name].machine.decisions)
                if step.state == "stopping"
            )
            for name in ("app", "other")
        }
        assert signalled_at["other"] < proxy_down_at <= signalled_at["app"]
