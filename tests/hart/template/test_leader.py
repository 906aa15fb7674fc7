"""Tests for the lint that finds unguarded uses of a service group's leader in templates.

A group can be without a leader, so `svc.leader.*` needs a guard such as `{{#if svc.leader}}`.
"""

from __future__ import annotations

import pytest

from hart.template.engine import leader_of, untested_leaders


@pytest.mark.parametrize(
    "text",
    [
        "{{svc.leader.sys.ip}}",
        "{{sh svc.leader.sys.ip}}",
        "{{bind.db.leader.cfg.port}}",
        "{{#with svc.leader.sys}}{{ip}}{{/with}}",
        "{{#if svc.leader}}yes{{else}}{{svc.leader.sys.ip}}{{/if}}",
        "{{#unless svc.leader}}{{svc.leader.sys.ip}}{{/unless}}",
        "{{#if cfg.replica}}{{svc.leader.sys.ip}}{{/if}}",
        "{{#if svc.leader}}{{bind.db.leader.sys.ip}}{{/if}}",
        "{{#if bind.db.leader}}{{svc.leader.sys.ip}}{{/if}}",
        "{{#if bind.db}}{{bind.db.leader.sys.ip}}{{/if}}",
    ],
)
def test_unguarded_leader_access_is_reported(text: str) -> None:
    """Without a guard, the rendered file would keep the previous leader while there is none."""
    ((line, path),) = untested_leaders(f"a\n{text}", name="t")
    assert line == 2
    assert "leader." in path


@pytest.mark.parametrize(
    "text",
    [
        "{{#if svc.leader}}{{svc.leader.sys.ip}}{{/if}}",
        "{{#if (and cfg.a svc.leader)}}{{#if cfg.b}}{{svc.leader.sys.ip}}{{/if}}{{/if}}",
        '{{#if (lookup svc "leader")}}{{svc.leader.sys.ip}}{{/if}}',
        "{{#with svc.leader as |l|}}{{l.sys.ip}}{{/with}}",
        "{{#unless svc.leader}}none{{else}}{{svc.leader.sys.ip}}{{/unless}}",
        "{{^if svc.leader}}none{{else}}{{svc.leader.sys.ip}}{{/if}}",
        (
            "{{#if svc.me.leader}}primary{{else if svc.me.follower}}replica of "
            "{{svc.leader.sys.ip}}{{/if}}"
        ),
        "{{svc.me.leader}} {{cfg.leader.name}} {{svc.leader_term}}",
        "{{#if bind.db.leader}}{{bind.db.leader.sys.ip}}{{/if}}",
        '{{#if (lookup bind.db "leader")}}{{bind.db.leader.sys.ip}}{{/if}}',
        "{{#with bind.db}}{{#if leader}}{{leader.sys.ip}}{{/if}}{{/with}}",
        "{{#if bind.db.leader}}{{#with bind.db}}{{leader.sys.ip}}{{/with}}{{/if}}",
        "{{#if bind.leader}}{{bind.leader.first.sys.ip}}{{/if}}",
    ],
)
def test_guarded_or_unrelated_access_is_not_reported(text: str) -> None:
    """`svc.me.leader` and `svc.me.follower` are both false while there is no leader."""
    assert untested_leaders(text, name="t") == []


@pytest.mark.parametrize(
    ("value", "leader"),
    [
        ("svc.leader.sys.ip", "svc.leader"),
        ("bind.leader.leader.cfg.port", "bind.leader.leader"),
        ("../leader.cfg", "../leader"),
    ],
)
def test_suggested_guard_names_the_accessed_leader(value: str, leader: str) -> None:
    """A guard on another group's leader would not help."""
    assert leader_of(value) == leader
    assert untested_leaders(f"{{{{#if {leader}}}}}{{{{{value}}}}}{{{{/if}}}}", name="t") == []
