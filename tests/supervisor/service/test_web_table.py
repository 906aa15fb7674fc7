"""Tests for the `[web]` config table, which routes domains to a service through a reverse proxy.

The supervisor handles this table itself, so packages do not need to support it.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from hart.root import Root
from supervisor.model.groups.web_table import WebTable
from tests.support.supervisor.real_supervisor import (
    DEFAULT_TOML,
    RECONFIGURE,
    SERVICE_TOML,
    config_template,
    install_package,
)
from tests.support.supervisor.simulated_supervisor import simulated

WEB = "t/web/1.0/20260101000000"
CLOSED_SCHEMA = """{"type": "object", "properties": {"port": {"type": "integer"}, "word": {"type": "string"},
  "crash": {}, "stubborn": {}, "python": {}}, "additionalProperties": false}"""  # noqa: E501
METAFILES = {"default.toml": f"port = 8080\n{DEFAULT_TOML}", "EXPORTS": "port=port\n"}
CONFIG_DUMP_FILES = {"config/service.json": config_template(), "config/all.json": "{{toJson cfg}}"}


@pytest.mark.parametrize("schema", [CLOSED_SCHEMA, ""])
def test_domains_are_hidden_from_package_and_cause_no_restart(tmp_path: Path, schema: str) -> None:
    """This holds even if the schema forbids extra keys or a template dumps the whole
    configuration.
    """
    install_package(
        Root(tmp_path),
        WEB,
        files=CONFIG_DUMP_FILES,
        metafiles=METAFILES | {"config.schema.json": schema},
    )
    with simulated(Root(tmp_path)) as host:
        host.load("t/web")
        host.until_state("web", "ready")
        result = host.stead(
            "config", "apply", "web", "web.domains=shop.example.org", "web.paths=/api"
        )
        assert result.returncode == 0, result.stderr
        member = host.member("web")
        assert member is not None
        assert member.web == WebTable(("shop.example.org",), ("/api",), 8080)
        assert len(host.start_times("web")) == 1
        assert "domains" not in (tmp_path / "svc/web/config/all.json").read_text()
        assert "shop.example.org" in host.stead("config", "show", "web").stdout
        # Removing the domains causes no restart either.
        assert host.stead("config", "apply", "web", stdin="web.domains = []").returncode == 0
        assert (host.member("web").web, len(host.start_times("web"))) == (None, 1)
        host.stead("config", "apply", "web", "--unset", "web")
        assert (member := host.member("web")) is not None
        assert member.web is None


def test_domain_conflict_is_reported(tmp_path: Path) -> None:
    for name in ("web", "blog"):
        install_package(Root(tmp_path), f"t/{name}/1.0/20260101000000", metafiles=METAFILES)
    with simulated(Root(tmp_path)) as host:
        for name in ("web", "blog"):
            host.load(f"t/{name}")
            host.until_state(name, "ready")
            result = host.stead("config", "apply", name, "web.domains=shop.example.org")
        assert (
            "shop.example.org/ is also claimed by web.default: requests go to blog.default"
            in result.stdout + result.stderr
        )


def test_package_that_defines_its_own_web_key_keeps_it(tmp_path: Path) -> None:
    metafiles = METAFILES | {
        "default.toml": f'port = 8080\n{DEFAULT_TOML}[web]\ndomains = "all of them"\n'
    }
    install_package(Root(tmp_path), WEB, files=CONFIG_DUMP_FILES, metafiles=metafiles)
    with simulated(Root(tmp_path)) as host:
        host.load("t/web")
        host.until_state("web", "ready")
        assert (member := host.member("web")) is not None
        assert member.web is None
        assert "all of them" in (tmp_path / "svc/web/config/all.json").read_text()


@pytest.mark.parametrize(
    ("assignment", "exports", "message"),
    [
        (
            "web.domains=https://shop.example.org",
            "port=port\n",
            "'https://shop.example.org' is not a valid domain",
        ),
        ("web.domains=shop.example.org", "", "t/web exports no port"),
    ],
)
def test_invalid_domain_or_missing_port_is_rejected(
    tmp_path: Path, assignment: str, exports: str, message: str
) -> None:
    install_package(Root(tmp_path), WEB, metafiles=METAFILES | {"EXPORTS": exports})
    with simulated(Root(tmp_path)) as host:
        host.load("t/web")
        host.until_state("web", "ready")
        result = host.stead("config", "apply", "web", assignment)
        assert result.returncode == 3, result.stderr  # Invalid input.
        assert message in result.stderr


def test_reverse_proxy_receives_route_changes_without_restart(tmp_path: Path) -> None:
    proxy_files = {
        "config/service.json": config_template(),
        "config/routes.json": "{{toJson routes}}",
        "hooks/reconfigure": RECONFIGURE,
    }
    install_package(
        Root(tmp_path),
        "t/front/1.0/20260101000000",
        files=proxy_files,
        metafiles={"service.toml": f"routes = true\n{SERVICE_TOML}"},
    )
    install_package(
        Root(tmp_path),
        WEB,
        metafiles=METAFILES | {"service.toml": f'{SERVICE_TOML}[assets]\n"/js/" = "app/js"\n'},
    )
    rendered = tmp_path / "svc/front/config/routes.json"
    with simulated(Root(tmp_path)) as host:
        for name in ("front", "web"):
            host.load(f"t/{name}")
            host.until_state(name, "ready")
        assert json.loads(rendered.read_text()) == []
        host.stead("config", "apply", "web", "web.domains=shop.example.org")
        host.until("the proxy is reconfigured", lambda: host.start_times("front", "reconfigure"))
        route = {
            "group": "web.default",
            "domains": ["shop.example.org"],
            "path": "/",
            "addresses": ["127.0.0.1:8080"],
            "local": True,
        }
        assert json.loads(rendered.read_text()) == [
            route | {"assets": [{"path": "/js", "folder": str(tmp_path / "pkgs" / WEB / "app/js")}]}
        ]
        host.stead("svc", "restart", "web")
        host.until_state("web", "ready")
        host.wait(30)
        # The proxy has started once and reloaded three times: for the new route, when the
        # restarting member left the route, and when it returned.
        assert (len(host.start_times("front")), len(host.start_times("front", "reconfigure"))) == (
            1,
            3,
        )
        host.stead("svc", "stop", "web")
        stopped = route | {"addresses": [], "local": False, "assets": []}
        host.until(
            "the route remains without addresses",
            lambda: json.loads(rendered.read_text()) == [stopped],
        )
        host.stead("config", "apply", "web.default", "--unset", "web")
        host.until("the route is removed", lambda: json.loads(rendered.read_text()) == [])
