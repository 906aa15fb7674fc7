"""The data of templates where no member leads."""

from __future__ import annotations

from dataclasses import replace

import pytest
from msgspec import structs

from hart.template.engine import compile_template
from steadlib.errors import TemplateError
from supervisor.model.groups.census import build_census
from supervisor.model.template_rendering.core.context import build_template_context, without_leader
from supervisor.model.template_rendering.templates import compute_file_digests
from tests.support.ring.census import member, place

ASKS = "{{#if svc.leader}}replica of {{svc.leader.sys.ip}}{{else}}alone{{/if}}"
NAMES = (
    'leader = "{{svc.leader.sys.hostname}}:{{svc.leader.cfg.port}}", leads = {{toJson '
    "svc.me.leader}}, term = {{svc.leader_term}}"
)


def test_templates_can_always_say_that_no_member_leads() -> None:
    """Also those that name values of the leader without a test: else the old file would go on
    naming one.
    """
    me = member("h1", "web", port=80)
    seen = without_leader(build_template_context(place(), {}, build_census([me]), me, {}))
    said = [compile_template(text, name="t", strict=True).render(seen) for text in (ASKS, NAMES)]
    assert said == ["alone", 'leader = ":", leads = false, term = 0']


def test_a_run_hook_that_names_the_term_changes_with_it_and_no_other_file_does() -> None:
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


def test_a_template_can_ask_whether_an_optional_bind_is_given() -> None:
    """In strict templates, where undefined names are errors."""
    me, given = member("h1", "web", port=80), place()
    strict = structs.replace(given, metadata=replace(given.metadata, strict_templates=True))
    seen = build_template_context(strict, {}, build_census([me]), me, {})
    asks = (
        "{{#if bind.cache}}{{bind.cache.first.sys.ip}}{{else}}none{{/if}}{{#each "
        "bind.cache.members}}one{{/each}}"
    )
    assert compile_template(asks, name="t", strict=True).render(seen) == "none"
    with pytest.raises(TemplateError, match="cache"):
        compile_template("{{bind.cache.first.sys.ip}}", name="t", strict=True).render(seen)
