"""Expected values for the project data in tests/released/stored-RELEASE.tar.xz.

Each archive was written by an earlier release of Stead, which is identified by its commit.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, kw_only=True)
class Recording:
    """The expected values that differ between the recorded projects."""

    certificate_authority: str
    backup_ids: list[str]
    metrics_at: str
    metrics: dict[str, float]
    orders: tuple[str, ...] = ("tea", "crème brûlée")  # The rows in the last backup.
    before_last_order_s: float = 0.0  # A moment in the log archive, if the recording has one.


RECORDINGS = {
    "ef783e63": Recording(
        certificate_authority="https://ca.test:11748/dir",
        backup_ids=["c34e7870", "74584c0b"],
        metrics_at="2026-12-26T21:39:00Z",
        metrics={
            "processor": 0.002166847,
            "memory": 8146944,
            "restarts": 5,
            "requests": 0.3666972,
            "errors": 0,
            "latency": 0.0008049091,
        },
    ),
    "d3c39a4f": Recording(
        certificate_authority="https://ca.test:16932/dir",
        backup_ids=["b2f195c4", "5905899d"],
        metrics_at="2026-12-29T07:54:00Z",
        metrics={
            "processor": 0.001500256,
            "memory": 8355840,
            "restarts": 4,
            "requests": 0.1833646,
            "errors": 0,
            "latency": 0.00075,
        },
    ),
    "89ebd8b4": Recording(
        certificate_authority="https://ca.test:22393/dir",
        backup_ids=["59325680", "f56f93f5", "4e300361"],
        metrics_at="2026-12-31T15:48:00Z",
        metrics={
            "processor": 0.001999989,
            "memory": 8298496,
            "restarts": 4,
            "requests": 0.1999989,
            "errors": 0,
            "latency": 0.0008370834,
        },
    ),
    "9d43c1ec": Recording(
        certificate_authority="https://ca.test:12340/dir",
        backup_ids=["2dd13032", "4c4b80f3", "1245d937"],
        metrics_at="2027-01-02T05:40:00Z",
        metrics={
            "processor": 0.001999888,
            "memory": 8323072,
            "restarts": 0,
            "requests": 0.1999888,
            "errors": 0,
            "latency": 0.001317667,
        },
        orders=("tea", "milk", "sugar"),
        before_last_order_s=1798868515.48,
    ),
    "251fe427": Recording(
        certificate_authority="https://ca.test:30603/dir",
        backup_ids=["107700bc", "bafddcf7", "00cb50c0"],
        metrics_at="2027-01-03T14:15:00Z",
        metrics={
            "processor": 0.002666619,
            "memory": 8790016,
            "restarts": 0,
            "requests": 0.04999912,
            "errors": 0,
            "latency": 0.001225333,
        },
        orders=("tea", "milk", "sugar"),
        before_last_order_s=1798985771.84,
    ),
    "5c25f994": Recording(
        certificate_authority="https://ca.test:15128/dir",
        backup_ids=["237180a3", "49e0a4e9", "7cf242d6", "5cfb2ead", "f1f47017", "94964e4f"],
        metrics_at="2027-01-06T06:22:00Z",
        metrics={
            "processor": 0.001666461,
            "memory": 8695808,
            "restarts": 5,
            "requests": 0.08332305,
            "errors": 0,
            "latency": 0.002901,
        },
        orders=("tea", "milk", "sugar"),
        before_last_order_s=1799216662.28,
    ),
}
