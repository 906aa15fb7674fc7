"""A service that has had data starts only with its current data."""

from itertools import product

import pytest

from supervisor.fleet.core.data_reports import FIRST_GENERATION, Generation
from supervisor.fleet.core.data_start_rules import Holder, Leader, Situation, Verdict, decide

LATER = Generation(20270101000000, "token")
LOST = Holder(member_id="a", name="a", is_reachable=False, is_assigned=False, is_listed=False)
LISTED = Holder(member_id="a", name="a", is_reachable=False)
LEAVING = Holder(member_id="a", name="a", is_assigned=False)
STAYING = Holder(member_id="a", name="a")
HAD_DATA = {"known": FIRST_GENERATION}
OUTDATED = {"known": LATER, "held": FIRST_GENERATION, "is_empty": False}
REPLICA = {"kind": "postgresql", "is_replicated": True, "has_several_hosts": True}
CURRENT = {**HAD_DATA, "held": FIRST_GENERATION, "is_empty": False}
EMPTIED = {**CURRENT, "is_empty": True, "has_same_directory": True, "has_had_files": True}
FOREIGN = {**HAD_DATA, "held": LATER, "is_empty": False}
CHOSEN = {"has_recovery_choice": True, "has_backups": True}
SHARED = {"is_shared": True, "has_several_hosts": True, "has_backups": True}
SWITCHING = Holder(member_id="a", name="a", is_switching=True)


def stopped_peer(timeline):
    return Holder(member_id="a", name="a", timeline=timeline)


CASES = {
    "new": ({}, Verdict.START),
    "no share": ({**SHARED, **CURRENT, "has_storage": False}, Verdict.AWAIT_SHARE),
    "empty share, new ring": (SHARED, Verdict.RESTORE),
    "empty share, second member": ({**SHARED, "is_first_member": False}, Verdict.AWAIT_SHARE),
    "empty share, replaced hosts": ({**SHARED, **HAD_DATA}, Verdict.RESTORE),
    "emptied share": ({**SHARED, **HAD_DATA, "has_peer_had_files": True}, Verdict.EMPTIED),
    "full share, replaced hosts": ({**SHARED, **HAD_DATA, "is_empty": False}, Verdict.START),
    "full share, new ring": ({**SHARED, "is_empty": False, "is_uncompared": True}, Verdict.COMPARE),
    "share in a restore": ({**SHARED, **OUTDATED, "holders": (SWITCHING,)}, Verdict.AWAIT_SHARE),
    "restored share": ({**SHARED, **OUTDATED, "holders": (STAYING,)}, Verdict.START),
    "missed restore": ({**SHARED, **OUTDATED, "is_running": True}, Verdict.AWAIT_SHARE),
    "new ring": ({"has_backups": True}, Verdict.RESTORE),
    "new ring, no backup": ({"has_backups": True, "has_found_no_backup": True}, Verdict.START),
    "replaced host": ({**HAD_DATA, "holders": (LOST,), "has_backups": True}, Verdict.RESTORE),
    "replaced host, no backup": ({**HAD_DATA, "holders": (LOST,)}, Verdict.LOST),
    "vanished backup": (
        {**HAD_DATA, "has_backups": True, "has_found_no_backup": True},
        Verdict.LOST,
    ),
    "holder may return": (
        {**HAD_DATA, "holders": (LISTED,), "has_backups": True},
        Verdict.HELD_ELSEWHERE,
    ),
    "move": ({**HAD_DATA, "holders": (LEAVING,), "has_backups": True}, Verdict.FETCH),
    "source lost in a move": (
        {**HAD_DATA, "has_begun_move": True, "has_backups": True},
        Verdict.LOST,
    ),
    "move back": ({**OUTDATED, "holders": (LEAVING,)}, Verdict.FETCH),
    "move onto the data of another ring": ({**FOREIGN, "holders": (LEAVING,)}, Verdict.FETCH),
    "recovery onto the data of another ring": ({**FOREIGN, **CHOSEN}, Verdict.RESTORE),
    "recovery onto leftovers, new ring": ({**CURRENT, **CHOSEN, "known": None}, Verdict.RESTORE),
    "recovery that current data has overtaken": ({**CURRENT, **CHOSEN}, Verdict.START),
    "moved on": ({**OUTDATED, "is_assigned": False}, Verdict.SUPERSEDED),
    "staged": ({**OUTDATED, "staged": "token"}, Verdict.SWITCH),
    "other staged copy": ({**OUTDATED, "staged": "other"}, Verdict.LOST),
    "unmounted disk": ({**CURRENT, "is_empty": True}, Verdict.LOST),
    "emptied": (EMPTIED, Verdict.EMPTIED),
    "unmounted disk of one of several hosts": (
        {**EMPTIED, "has_same_directory": False, "has_several_hosts": True, "holders": (STAYING,)},
        Verdict.EMPTIED,
    ),
    "rebooted": ({**CURRENT, "has_backups": True, "is_uncompared": True}, Verdict.COMPARE),
    "rebooted, no location": ({**CURRENT, "is_uncompared": True}, Verdict.START),
    "reverted": ({**CURRENT, "is_behind_backups": True}, Verdict.REVERTED),
    "reverted while it runs": (
        {**CURRENT, "is_behind_backups": True, "is_running": True},
        Verdict.START,
    ),
    "reverted replica": ({**REPLICA, **CURRENT, "is_behind_backups": True}, Verdict.START),
    "emptied, with backups": ({**EMPTIED, "has_backups": True}, Verdict.EMPTIED),
    "emptied while it runs": ({**EMPTIED, "has_backups": True, "is_running": True}, Verdict.START),
    "still without files": (
        {**EMPTIED, "has_backups": True, "has_had_files": False},
        Verdict.START,
    ),
    "wiped Redis with backups": (
        {
            **CURRENT,
            "kind": "redis",
            "has_backups": True,
            "is_empty": True,
            "has_same_directory": True,
        },
        Verdict.RESTORE,
    ),
    "wiped SQL server": (
        {**CURRENT, "kind": "mariadb", "is_empty": True, "has_same_directory": True},
        Verdict.LOST,
    ),
    "further host": ({**HAD_DATA, "has_several_hosts": True, "holders": (STAYING,)}, Verdict.START),
    "further SQL server": (
        {**HAD_DATA, "kind": "postgresql", "has_several_hosts": True, "holders": (STAYING,)},
        Verdict.HELD_ELSEWHERE,
    ),
    "claimed role": (
        {**HAD_DATA, "holders": (LEAVING,), "is_listed": False},
        Verdict.HELD_ELSEWHERE,
    ),
    "host-bound data": ({**HAD_DATA, "is_host_bound": True, "has_backups": True}, Verdict.LOST),
    "former standby": ({**REPLICA, **CURRENT, "is_retired": True}, Verdict.UNKNOWN_DATA),
    "new standby": ({**REPLICA, **HAD_DATA, "leader": Leader.HOLDER}, Verdict.START),
    "all members replaced": ({**REPLICA, **HAD_DATA, "leader": Leader.FOUNDER}, Verdict.LOST),
    "standby after a restore": (
        {**REPLICA, **OUTDATED, "holders": (STAYING,), "leader": Leader.HOLDER},
        Verdict.SET_ASIDE,
    ),
    "standby during a restore": (
        {**REPLICA, **OUTDATED, "holders": (STAYING,)},
        Verdict.AWAIT_LEADER,
    ),
    "outdated leader": (
        {**REPLICA, **OUTDATED, "holders": (STAYING,), "leader": Leader.THIS_HOST},
        Verdict.SET_ASIDE,
    ),
    "last reachable copy": (
        {**REPLICA, **OUTDATED, "holders": (LISTED,), "leader": Leader.THIS_HOST},
        Verdict.UNKNOWN_DATA,
    ),
    "leader misses a restore": ({**REPLICA, "known": LATER, "held": LATER}, Verdict.AWAIT_LEADER),
    "upgrade, last primary": (
        {**REPLICA, **CURRENT, "timeline": 3, "holders": (stopped_peer(2),)},
        Verdict.CONVERT,
    ),
    "upgrade, former primary": (
        {**REPLICA, **CURRENT, "timeline": 2, "holders": (stopped_peer(3),)},
        Verdict.AWAIT_CONVERSION,
    ),
    "upgrade, peer runs": (
        {**REPLICA, **CURRENT, "timeline": 3, "holders": (STAYING,)},
        Verdict.AWAIT_CONVERSION,
    ),
    "upgrade, only standbys": (
        {**REPLICA, **CURRENT, "timeline": 0, "holders": (stopped_peer(0),)},
        Verdict.NO_PRIMARY,
    ),
}


@pytest.mark.parametrize(("fields", "verdict"), CASES.values(), ids=CASES)
def test_each_situation_has_its_verdict(fields, verdict):
    assert decide(Situation(**fields)) is verdict


def test_a_single_sql_server_never_starts_empty_or_outdated_unasked():
    flags = ("has_backups", "has_found_no_backup", "has_same_directory", "has_serving_peer")
    holders = ((), (LOST,), (LISTED,), (LEAVING,), (STAYING,))
    directories = (HAD_DATA, {**CURRENT, "is_empty": True}, OUTDATED)
    for others, directory, *values in product(holders, directories, *[(False, True)] * len(flags)):
        fields = dict(zip(flags, values, strict=True))
        seen = Situation(kind="postgresql", holders=others, **directory, **fields)
        assert decide(seen) is not Verdict.START, seen
