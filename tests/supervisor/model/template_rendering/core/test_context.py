"""Tests for the leader and bind values that are available to a service's templates."""

from __future__ import annotations

from dataclasses import replace

from msgspec import structs

from hart.template.engine import compile_template
from supervisor.model.groups.census import build_census
from supervisor.model.template_rendering.core.context import build_template_context, without_leader
from supervisor.model.template_rendering.templates import compute_file_digests
from tests.support.errors import raises_error
from tests.support.ring.census import make_group_member, make_package_view

GUARDED_TEMPLATE = "{{#if svc.leader}}replica of {{svc.leader.sys.ip}}{{else}}alone{{/if}}"
UNGUARDED_TEMPLATE = (
    'leader = "{{svc.leader.sys.hostname}}:{{svc.leader.cfg.port}}", leads = {{toJson '
    "svc.me.leader}}, term = {{svc.leader_term}}"
)


def test_templates_render_when_there_is_no_leader() -> None:
    """Unguarded references must render too.

    Otherwise, the old file would keep naming a former leader.
    """
    me = make_group_member("h1", "web", port=80)
    context = without_leader(
        build_template_context(make_package_view(), {}, build_census([me]), me, {})
    )
    rendered = [
        compile_template(text, name="t", strict=True).render(context)
        for text in (GUARDED_TEMPLATE, UNGUARDED_TEMPLATE)
    ]
    assert rendered == ["alone", 'leader = ":", leads = false, term = 0']


def test_new_leader_term_changes_only_a_run_hook_that_uses_it() -> None:
    """A process keeps its environment, so only a restart gives it another LEADER_TERM."""
    files = {
        "hooks/run": b"exec db --term $LEADER_TERM",
        "run": b"",
        "hooks/init": b"$LEADER_TERM",
        "config/a": b"x",
    }
    before, after = compute_file_digests(files, term=1), compute_file_digests(files, term=2)
    assert [path for path in before if before[path] != after[path]] == ["hooks/run"]
    assert compute_file_digests({"run": b"exec db"}, term=1) == compute_file_digests(
        {"run": b"exec db"}, term=2
    )


def test_strict_template_can_test_for_an_optional_bind() -> None:
    """In a strict template, other uses of an undefined name are errors."""
    me, base = make_group_member("h1", "web", port=80), make_package_view()
    strict = structs.replace(base, metadata=replace(base.metadata, strict_templates=True))
    context = build_template_context(strict, {}, build_census([me]), me, {})
    template = (
        "{{#if bind.cache}}{{bind.cache.first.sys.ip}}{{else}}none{{/if}}{{#each "
        "bind.cache.members}}one{{/each}}"
    )
    assert compile_template(template, name="t", strict=True).render(context) == "none"
    with raises_error("undefined_template_name", expression="bind.cache.first.sys.ip"):
        compile_template("{{bind.cache.first.sys.ip}}", name="t", strict=True).render(context)
