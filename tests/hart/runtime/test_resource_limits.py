"""Tests for parsing a service's resource limits.

`build_containment` merges the package's limits and isolation settings with the operator's. Its
first argument is the package's service.toml. `limits` and `new_privileges` come from the operator.
"""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.runtime.resource_limits import (
    DEFAULTS,
    LIMITS,
    MAXIMUMS,
    MINIMUMS,
    Containment,
    build_containment,
    format_amount,
    normalize_amount,
    parse_amount,
    parse_limits,
)
from steadlib.errors import FormatError
from steadlib.limits import GIB, MIB


@pytest.mark.parametrize(
    ("name", "value", "number"),
    [
        ("memory", "512 MiB", 512 * MIB),
        ("memory", "512MiB", 512 * MIB),
        ("memory", "1.5 GiB", 1.5 * GIB),
        ("memory", "512M", 512 * MIB),
        ("memory", "512MB", 512 * MIB),
        ("memory", "512 mb", 512 * MIB),
        ("memory", "512Mi", 512 * MIB),
        ("memory", "1g", GIB),
        ("memory", "8388608b", 8 * MIB),
        ("memory", 64 * MIB, 64 * MIB),
        ("memory", str(64 * MIB), 64 * MIB),
        ("core", 0, 0),
        ("cpu", 1.5, 1.5),
        ("cpu", "0.5", 0.5),
        ("pids", 100, 100),
        ("pids", "100", 100),
        ("nofile", 4096, 4096),
    ],
)
def test_amount_is_parsed_with_or_without_a_unit(name: str, value: object, number: float) -> None:
    assert parse_amount(name, value, subject="it") == number


@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("memory", 512, "not between"),  # The unit is missing.
        ("memory", "512 Mbit", "not a size"),
        ("memory", "512 iB", "not a size"),
        ("cpu", "500m", "not a number of cores"),
        ("memory", "lots", "not a size"),
        ("memory", "-1 GiB", "not a size"),
        ("memory", True, "not a size"),
        ("memory", None, "not a size"),
        ("memory", float("nan"), "not"),
        ("memory", float("inf"), "not"),
        ("pids", 0, "not between"),
        ("pids", 1.5, "not an integer"),
        ("pids", "1 KiB", "not an integer"),
        ("cpu", 0, "not between"),
        ("cpu", "2 cores", "not a number of cores"),
        ("cpu", [1], "not a number of cores"),
        ("nofile", 3, "not between"),
        ("disk", 3, "is not a known limit"),
    ],
)
def test_invalid_amount_is_rejected(name: str, value: object, message: str) -> None:
    with pytest.raises(FormatError, match=message):
        parse_amount(name, value, subject="it")


@given(st.sampled_from(LIMITS), st.floats(0, 1))
def test_formatted_amount_round_trips(name: str, fraction: float) -> None:
    number = MINIMUMS[name] + fraction * (min(MAXIMUMS[name], 1e12) - MINIMUMS[name])
    number = number if name == "cpu" else float(int(number))
    parsed = parse_amount(name, format_amount(name, number), subject="it")
    assert parsed == pytest.approx(number, rel=1e-3)


def test_a_count_above_one_million_round_trips() -> None:
    assert parse_amount("nofile", format_amount("nofile", 2**20), subject="it") == 2**20


def test_operator_overrides_package_which_overrides_defaults() -> None:
    settings = {"limits": {"memory": "64 MiB", "pids": 50}, "private_tmp": True}
    containment = build_containment(
        settings, limits={"memory": 128.0 * MIB}, new_privileges=None, subject="it"
    )
    assert containment == Containment(
        limits={**DEFAULTS, "memory": 128 * MIB, "pids": 50}, private_tmp=True
    )
    assert build_containment({}, limits={}, new_privileges=None, subject="it") == Containment()
    logs = build_containment(
        {"logs": {"keep": "2 MiB", "rate": 0}}, limits={}, new_privileges=None, subject="it"
    )
    assert logs == Containment(log_keep=2 * MIB, log_rate=0)


def test_new_privileges_are_disabled_by_default() -> None:
    assert not build_containment({}, limits={}, new_privileges=None, subject="it").new_privileges
    assert build_containment(
        {"new_privileges": True}, limits={}, new_privileges=None, subject="it"
    ).new_privileges
    assert not build_containment(
        {"new_privileges": True}, limits={}, new_privileges=False, subject="it"
    ).new_privileges
    assert build_containment({}, limits={}, new_privileges=True, subject="it").new_privileges


@pytest.mark.parametrize(
    "settings",
    [
        {"private_tmp": 1},
        {"new_privileges": "yes"},
        {"limits": 3},
        {"limits": {"x": 1}},
        {"logs": {"memory": 2**30}},
        {"logs": []},
    ],
)
def test_invalid_limits_in_service_toml_are_refused(settings: dict[str, object]) -> None:
    with pytest.raises(FormatError):
        build_containment(settings, limits={}, new_privileges=None, subject="it")


def test_limits_table_is_parsed() -> None:
    assert parse_limits({"memory": "1 GiB", "cpu": 2}, subject="it") == {"memory": GIB, "cpu": 2}


def test_only_sizes_get_a_standard_unit() -> None:
    """`keep` is the amount of log data to retain, so it is a size like `memory`."""
    assert [normalize_amount(name, "500m") for name in ("memory", "keep", "cpu")] == [
        "500MiB",
        "500MiB",
        "500m",
    ]
