"""Which builds and deployer keys a declaration keeps."""

from hart.keys.format import generate_signing_pair
from stead.plan.build_records import (
    EARLIER_MAX,
    EARLIER_PER_PACKAGE_MAX,
    NO_RECORDS,
    DeployerKey,
    Records,
    get_key_name,
    read_records,
    update_records,
)
from supervisor.fleet.core.declaration import Build, Declaration

ANN_TEXT, BOB_TEXT = (
    generate_signing_pair("shop", f"2026010100000{number}", bytes([number] * 32)).public.text()
    for number in (1, 2)
)
ANN, BOB = map(get_key_name, (ANN_TEXT, BOB_TEXT))
KEYS = {ANN: DeployerKey(ANN_TEXT, "ann"), BOB: DeployerKey(BOB_TEXT, "bob")}


def make_build(number, key=ANN, package="api"):
    release = f"shop/{package}/{number}/20260101000000"
    return Build(sources=f"{package}-{number}", release=release, keys=(key,))


def test_the_running_builds_come_first_and_none_is_recorded_twice():
    old, new = make_build(1), make_build(2)
    records = update_records([old, old], Records(builds=(new, old), keys=KEYS), {}, [])
    assert records.builds == (old, new)
    assert update_records([old], records, {}, []) == records


def test_a_key_is_dropped_with_its_last_build():
    records = update_records([make_build(0, BOB)], NO_RECORDS, KEYS, [])
    for number in range(1, EARLIER_PER_PACKAGE_MAX + 2):
        assert BOB in records.keys
        records = update_records([make_build(number)], records, KEYS, [])
    assert records.keys == {ANN: KEYS[ANN]}
    assert len(records.builds) == 1 + EARLIER_PER_PACKAGE_MAX


def test_the_limit_on_earlier_builds_drops_no_running_build():
    builds = tuple(make_build(1, package=f"p{number}") for number in range(EARLIER_MAX + 5))
    earlier = Records(builds=builds, keys=KEYS)
    assert update_records(builds, earlier, {}, []).builds == builds
    assert update_records([], earlier, {}, []).builds == builds[:EARLIER_MAX]


def test_a_key_of_the_file_is_no_deployer_key():
    assert update_records([make_build(1)], NO_RECORDS, KEYS, [ANN_TEXT]).keys == {}


def test_a_build_is_forgotten_once_the_file_stops_trusting_its_key():
    by_ann, by_bob = make_build(1), make_build(2, BOB)
    declaration = Declaration(
        origin_keys=(ANN_TEXT, BOB_TEXT), deployers={ANN: "ann"}, builds=(by_bob, by_ann)
    )
    assert read_records(declaration, [BOB_TEXT]).builds == (by_bob, by_ann)
    assert read_records(declaration, []) == Records(builds=(by_ann,), keys={ANN: KEYS[ANN]})
