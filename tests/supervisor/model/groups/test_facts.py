"""Tests for encoding and validating facts, the signed records that hosts gossip about
themselves.
"""

from __future__ import annotations

from dataclasses import asdict, replace
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.errors import InputError
from steadlib.limits import RING_FACT_MAX
from steadlib.wire import decode, encode
from supervisor.gossip.messages import MemberHealth, Record
from supervisor.model.groups import facts
from supervisor.model.groups.census import ConfigReport, Sys, UpdateOutcome
from supervisor.model.groups.facts import encode_facts
from supervisor.model.spec.spec import ServiceGroup
from tests.support.ring.records import ME, PEER, fact, make_sys_info, member

NAME = "service/web.default"
VALUES = st.recursive(
    st.text("ab\n✓", max_size=5)
    | st.booleans()
    | st.integers(-(1 << 63), (1 << 63) - 1)
    | st.floats(allow_nan=False),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.text("ab", max_size=3), inner, max_size=3)
    ),
    max_leaves=8,
)
REPORTS = st.builds(
    ConfigReport,
    revision=st.integers(0, 1 << 62),
    active_revision=st.integers(0, 1 << 62),
    outcome=st.sampled_from(UpdateOutcome),
    failure_reason=st.text("ab c", max_size=40).map(str.strip),
)


@given(st.dictionaries(st.text("ab", max_size=3), VALUES, max_size=4), REPORTS, st.booleans())
def test_member_round_trips(exports: dict[str, Any], report: ConfigReport, serving: bool) -> None:
    original = member(
        PEER,
        serving=serving,
        exports=exports,
        config_report=report,
        state="ready",
        health="healthy",
        incarnation=3,
        update_blocked_reason="it waits",
        depot_unreachable=True,
        state_changed_at=9,
        public_exports=frozenset(exports),
    )
    assert (
        facts.parse_service_fact(fact(PEER, NAME, facts.encode_service_fact(original))) == original
    )


def test_author_and_group_come_from_the_signed_key() -> None:
    """Any member ID or group in the body is ignored."""
    body = facts.encode_service_fact(
        replace(
            member(PEER),
            sys=replace(make_sys_info(PEER), member_id=ME.id.hex()),
            group=ServiceGroup("other", "default"),
        )
    )
    parsed = facts.parse_service_fact(fact(PEER, NAME, body), MemberHealth.SUSPECT)
    assert (parsed.sys.member_id, str(parsed.group), parsed.host_health) == (
        PEER.id.hex(),
        "web.default",
        MemberHealth.SUSPECT,
    )


VALID_BODY = decode(facts.encode_service_fact(member(PEER)), thing="it")


@pytest.mark.parametrize(
    "change",
    [
        # Each field is incomplete, of the wrong type, out of range, too long or unprintable.
        {"pkg": "t/web"},
        {"pkg": "../../x/1/20260101000000"},
        {"pkg": 7},
        {"sys": None},
        {"sys": {**VALID_BODY["sys"], "ip": "evil; rm"}},
        {"sys": {**VALID_BODY["sys"], "hostname": "a\nb"}},
        {"sys": {**VALID_BODY["sys"], "hostname": "a" * 254}},
        {"sys": {**VALID_BODY["sys"], "gossip_port": 65536}},
        {"sys": {**VALID_BODY["sys"], "gossip_port": True}},
        {"sys": {**VALID_BODY["sys"], "permanent": 1}},
        {"exports": []},
        {"exports": {"port": None}},
        {"exports": {"port": b"raw"}},
        {"exports": {b"port": 1}},
        {"exports": {"deep": {"a": [{"b": b"raw"}]}}},
        {"serving": 1},
        {"since": "yesterday"},
        {"since": 1 << 40},
        {"serving": None},
        {"incarnation": -1},
        {"incarnation": 1 << 63},
        {"state": "x" * 33},
        {"state": "\x1b[2J"},
        {"config": {}},
        {"config": {"revision": "7", "in_force": 0}},
        # `in_force` is the active revision. `because` is the failure reason, of at most 300 bytes.
        {"config": {"revision": 7, "in_force": 0, "because": "x" * 301}},
    ],
)
def test_fact_with_an_invalid_field_is_rejected(change: dict[str, Any]) -> None:
    with pytest.raises(InputError):
        facts.parse_service_fact(fact(PEER, NAME, encode({**VALID_BODY, **change})))


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\xc1",
        encode(7),
        encode([]),
        encode({}),
        encode({"sys": {}}),
        bytes(RING_FACT_MAX + 1),
        None,
    ],
)
def test_malformed_body_is_rejected(body: bytes | None) -> None:
    with pytest.raises(InputError):
        facts.parse_service_fact(fact(PEER, NAME, body))


@given(st.binary(max_size=200))
def test_arbitrary_bytes_raise_input_error(body: bytes) -> None:
    with pytest.raises(InputError):
        facts.parse_service_fact(fact(PEER, NAME, body))


@pytest.mark.parametrize("head", ["t/web", "what is this", "t/web/1.0/20260101000000"])
def test_invalid_channel_head_is_dropped(head: str) -> None:
    """The head, a channel's latest release, must have the form origin/name/version/release.

    Later code can then parse it without handling errors.
    """
    parsed = facts.parse_service_fact(fact(PEER, NAME, encode(VALID_BODY | {"head": head})))
    assert parsed.channel_head == (head if head.count("/") == 3 else "")


def test_unknown_fields_and_values_are_tolerated() -> None:
    parsed = facts.parse_service_fact(
        fact(
            PEER,
            NAME,
            encode(
                {
                    **VALID_BODY,
                    "colour": "blue",
                    "config": {**VALID_BODY["config"], "outcome": "postponed"},
                }
            ),
        )
    )
    assert (parsed.config_report.outcome, parsed.pkg) == (UpdateOutcome.PENDING, member(PEER).pkg)


@pytest.mark.parametrize(
    "key",
    [
        "member/x/service/web.default",
        f"member/{PEER.id.hex()}/host",
        "group/web.default/config",
        "",
    ],
)
def test_non_service_keys_are_rejected(key: str) -> None:
    assert facts.parse_author(key) is None
    with pytest.raises(InputError):
        facts.parse_service_fact(
            fact(PEER, NAME, facts.encode_service_fact(member(PEER)))._replace(key=key)
        )


def make_host(*members: Any) -> Any:
    return SimpleNamespace(publish_errors={}, sys=make_sys_info(ME), own_members=members)


def publish_facts(host: Any) -> dict[str, Record]:
    sent, host.publish_errors = encode_facts(host.own_members, host.sys, {})
    return {name: fact(ME, name, body) for name, body in sent.items()}


def test_host_publishes_a_host_fact_and_one_fact_per_service() -> None:
    host = make_host(member(ME), member(ME, "api"))
    assert sorted(publish_facts(host)) == ["host", "service/api.default", "service/web.default"]
    assert decode(publish_facts(host)["host"].body or b"", thing="host") == asdict(
        make_sys_info(ME)
    ) | {
        "services": 2,
        # The features that this version of Stead supports.
        "knows": [
            "alarms",
            "traffic_check",
            "error_counter",
            "large rollouts",
            "restores",
            "integrity",
            "lock",
            "certificate hosts",
            "snapshot 2",
        ],
    }
    assert host.publish_errors == {}


def test_oversized_exports_are_omitted_and_reported() -> None:
    """Other hosts would reject an oversized fact entirely."""
    host = make_host(member(ME, exports={"list": ["x" * 100] * 100}), member(ME, "x" * 200))
    sent = publish_facts(host)
    assert facts.parse_service_fact(sent[NAME]).exports == {}
    assert all(len(record.body or b"") <= RING_FACT_MAX for record in sent.values())
    assert "exports are not visible to other hosts" in host.publish_errors["web.default"]
    assert "too long" in host.publish_errors[f"{'x' * 200}.default"]


def test_reasons_become_one_short_line() -> None:
    """A failure reason may contain arbitrary hook output."""
    report = ConfigReport(revision=1, failure_reason="line 1\nline\x1b[2J 2 \udcff" + "ü" * 400)
    parsed = facts.parse_service_fact(
        fact(PEER, NAME, facts.encode_service_fact(member(PEER, config_report=report)))
    )
    assert parsed.config_report.failure_reason.startswith("line 1 line [2J 2  ü")
    assert len(parsed.config_report.failure_reason.encode()) <= 300


@pytest.mark.parametrize("body", [encode([]), encode({"services": -1}), b"", encode({})])
def test_invalid_host_fact_is_rejected(body: bytes) -> None:
    with pytest.raises(InputError):
        facts.read_service_count(fact(PEER, "host", body))


def test_every_sys_field_round_trips() -> None:
    """The parser lists the fields by name, so a new field of Sys must be added to it."""
    full_sys = Sys(
        version="2",
        member_id=PEER.id.hex(),
        ip="fe80::1",
        hostname="h",
        gossip_ip="10.0.0.1",
        gossip_port=1,
        http_gateway_ip="::",
        http_gateway_port=2,
        ctl_gateway_ip="127.0.0.1",
        ctl_gateway_port=3,
        permanent=True,
    )
    original = replace(member(PEER), sys=full_sys)
    assert (
        facts.parse_service_fact(fact(PEER, NAME, facts.encode_service_fact(original))).sys
        == full_sys
    )
