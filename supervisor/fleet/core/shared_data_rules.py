"""Decide how a host reaches the files that a service keeps on a share, such as an NFS export.

data_start_rules.py applies once the share is *attached*, which means mounted on the data directory.

- The ring records the files' *home*, which is one directory on one share. A host never uses a
  directory with another identity, or a mount point on which nothing is mounted.
- A copy of the share has the same identity. Before a host attaches, it therefore writes a random
  *challenge*, which an attached host must find. If none is attached, most hosts must find it.
- A host has *joined* once its own files, if it had any, are on the share. Until then, it serves
  them from its disk. The *founder* joins first, and thereby chooses the home.
- A host that has joined with files is *adding* them to the shared ones until it has attached. No
  other host is the first to attach meanwhile, because it would serve only a part of the files.
- If the file drops the key, all members stop, and the service's only host takes the files back.

For example, the file adds `shared-data` and two hosts to a service on web1. All three CHECK. web1
has files, so it is the founder, and the others AWAIT_FOUNDER. web1 goes through MOVE_IN and ATTACH
to USE, and the others follow with ATTACH once there is a home.
"""

from __future__ import annotations

from enum import Enum, StrEnum, auto

from msgspec import Struct

from supervisor.fleet.core.data_reports import Home, ShareReport
from supervisor.model.disk_space import DiskSpace


class Fault(StrEnum):
    UNMOUNTED = "unmounted"
    FOREIGN = "foreign"  # It is another share.
    HUNG = "hung"
    SQUASHED = "squashed"  # Root cannot write to it, or cannot set a file's owner.
    NEEDS_ROOT = "needs root"
    FAILING = "failing"


class ProbeRequest(Struct, frozen=True, kw_only=True):
    """What supervisor/backups/shares/probe.py checks. `share_id` is "" without a home."""

    mount_point: str
    directory: str
    data_dir: str
    share_id: str
    member_id: str
    challenge: str
    challenges: dict[str, str]  # Those of the other hosts, by member ID.
    patterns: dict[str, str]


class Probe(Struct, frozen=True, kw_only=True):
    """What a host sees. The fields from `is_empty` on describe the files of an attached share."""

    fault: Fault | None = None
    error: str = ""
    is_attached: bool = False
    closed_by: str = ""  # The host that is taking the files off the share.
    responses: dict[str, bool] = {}  # Whether each challenge of another host was found.
    is_empty: bool = True
    has_files: bool = False
    database: str = ""  # The path of a SQLite database.
    space: DiskSpace | None = None


class Peer(Struct, frozen=True, kw_only=True):
    """Another reachable host of the service. It has no report until it has probed the share."""

    member_id: str
    name: str
    report: ShareReport | None = None


class Sharing(Struct, frozen=True, kw_only=True):
    """One host's situation. `probe` is None until the present home has been probed."""

    is_declared: bool = True
    home: Home = Home()
    peers: tuple[Peer, ...] = ()
    unshared_holders: tuple[str, ...] = ()  # Other hosts that have the files on their own disks.
    adding_holders: tuple[str, ...] = ()
    own_id: str = ""
    is_assigned: bool = True
    is_loaded: bool = True
    has_joined: bool = False
    is_adding: bool = False
    has_own_files: bool = False
    challenge: str = ""
    probe: Probe | None = None

    @property
    def attached_peers(self) -> list[Peer]:
        return [peer for peer in self.peers if peer.report and peer.report.is_attached]

    @property
    def awaited_holders(self) -> tuple[str, ...]:
        """The other hosts whose files must be among the shared ones before this host uses those."""
        if not self.home.share_id:
            return () if self.has_own_files else self.unshared_holders
        return () if self.is_adding or self.attached_peers else self.adding_holders

    def list_witnesses(self, *, has_found: bool) -> list[Peer]:
        """Return the peers that have found this host's challenge, or those that have missed it."""
        return [
            peer
            for peer in self.attached_peers or self.peers
            if peer.report and peer.report.responses.get(self.challenge) is has_found
        ]


class Step(Enum):
    LOCAL = auto()  # No share is involved.
    IDLE = auto()  # The service is not on this host.
    CHECK = auto()
    REFUSE = auto()  # The probe has found a fault.
    DISAGREE = auto()  # The other hosts do not find this host's challenge.
    AWAIT_FOUNDER = auto()
    AWAIT_HOLDER = auto()
    MOVE_IN = auto()
    ATTACH = auto()
    USE = auto()
    REFUSE_DATABASE = auto()
    MOVE_OUT = auto()
    CLOSED = auto()  # Another host is taking the files off the share.
    LEAVE = auto()  # The files have left the share.


def decide_sharing(seen: Sharing) -> Step:
    if not seen.is_declared and not seen.home.share_id:
        return Step.LEAVE if seen.has_joined else Step.LOCAL
    if not (seen.is_assigned or seen.is_loaded):
        return Step.IDLE
    if (probe := seen.probe) is None:
        return Step.CHECK
    if probe.fault is not None:
        return Step.REFUSE
    if probe.closed_by not in ("", seen.own_id):
        return Step.CLOSED
    if not probe.is_attached:
        return _decide_for_detached(seen)
    if probe.closed_by or seen.is_adding or not seen.has_joined:
        return Step.ATTACH  # This completes what has been interrupted.
    if not seen.is_declared and seen.is_assigned:
        return Step.MOVE_OUT
    # One host alone cannot corrupt the database, and keeps the service available.
    has_predecessor = any(peer.member_id < seen.own_id for peer in seen.attached_peers)
    return Step.REFUSE_DATABASE if probe.database and has_predecessor else Step.USE


def _decide_for_detached(seen: Sharing) -> Step:
    if (refusal := _judge_challenge(seen)) is not None:
        return refusal
    if seen.awaited_holders:
        return Step.AWAIT_HOLDER
    if not seen.home.share_id and not _is_founder(seen):
        return Step.AWAIT_FOUNDER
    return Step.MOVE_IN if seen.has_own_files else Step.ATTACH


def _judge_challenge(seen: Sharing) -> Step | None:
    """Return None once this host is known to see the same directory as the others."""
    found, missed = (len(seen.list_witnesses(has_found=value)) for value in (True, False))
    if seen.attached_peers:
        if found:
            return None
        return Step.DISAGREE if missed else Step.CHECK
    # A host with a faulty mount has no vote. Any other host may still miss the challenge.
    voters = [peer for peer in seen.peers if not (peer.report and peer.report.has_fault)]
    undecided = len(voters) - found - missed
    if 1 + found > missed + undecided:
        return None
    return Step.CHECK if undecided else Step.DISAGREE


def _is_founder(seen: Sharing) -> bool:
    """Return whether this host comes first on its share. Hosts with files come before others."""
    elsewhere = seen.list_witnesses(has_found=False)
    return all(
        (not seen.has_own_files, seen.own_id) < (not peer.report.has_own_files, peer.member_id)
        for peer in seen.peers
        if peer.report is not None and not peer.report.has_fault and peer not in elsewhere
    )


def may_give_up(seen: Sharing) -> bool:
    """Return whether an operator may declare the home lost.

    The service needs another place, which is a new share or, without the key, its host's disk.
    """
    fault = seen.probe.fault if seen.probe is not None else None
    return fault is Fault.FOREIGN or (fault is not None and not seen.is_declared)


def is_alone(seen: Sharing, token: str) -> bool:
    """Return whether all other members have stopped for this host's request."""
    return all(peer.report.has_stopped_for == token for peer in seen.peers if peer.report)


def find_stop_request(seen: Sharing, own_token: str) -> str:
    """Return the request for which this host must stop. Of several, the lowest token wins."""
    tokens = [peer.report.stop_request for peer in seen.peers if peer.report]
    return min(filter(None, (own_token, *tokens)), default="")
