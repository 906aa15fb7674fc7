"""Tests for the example context with which `stead plan render` renders templates."""

from __future__ import annotations

from typing import Any

from builder.plan.model import Plan
from builder.plan.render import build_example_context
from hart.ident import Ident
from hart.template.engine import compile_template
from supervisor.model.groups.census import build_census
from supervisor.model.template_rendering.core.context import build_template_context
from tests.support.ring.census import make_group_member, make_package_view

PLAN = Plan(
    origin="t",
    name="web",
    version="1.0",
    deps=(Ident("core", "openssl"),),
    exports={"port": "http.port"},
    binds={"redis": ("port",)},
    environment={"WEB_HOME": "$prefix/share"},
)


def extract_keys(value: Any) -> Any:
    """Return the nested keys of a context without their values."""
    if isinstance(value, dict):
        return {
            key: extract_keys(inner)
            for key, inner in value.items()
            if key not in ("cfg", "env", "exports")
        }
    return (
        [extract_keys(value[0])]
        if isinstance(value, list) and value and isinstance(value[0], dict)
        else None
    )


def test_example_context_has_the_same_keys_as_a_real_context() -> None:
    """A template that renders with the example must also render on a host."""
    me, redis = make_group_member("h1", "web"), make_group_member("h1", "redis", port=6379)
    # The census is the supervisor's view of all service instances in the cluster.
    real = build_template_context(
        make_package_view(), {}, build_census([me, redis]), me, {"redis": [redis]}
    )
    example = build_example_context(PLAN)
    for context in (real, example):
        context["pkg"].pop("deps")
        for group in (context["svc"], context["bind"]["redis"]):
            group.pop("leader")  # The real context has no leader.
    assert extract_keys(example) == extract_keys(real)


def test_dependencies_and_exports_have_values() -> None:
    """Dependencies get a placeholder release, because the real one is unknown before the build."""
    text = (
        '{{pkgPathFor "core/openssl"}} {{bind.redis.first.cfg.port}} {{pkg.env.WEB_HOME}} {{#if '
        "svc.leader}}{{svc.leader.sys.ip}}{{/if}}"
    )
    rendered = (
        compile_template(text, name="t", strict=True).render(build_example_context(PLAN)).split()
    )
    assert rendered == [
        "/hab/pkgs/core/openssl/0/20000101000000",
        "port",  # The example value of a bound service's setting is the setting's name.
        "/hab/pkgs/t/web/1.0/20000101000000/share",
        "127.0.0.1",
    ]
