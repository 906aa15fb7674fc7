"""Requests and replies for `stead lease`.

A lease is the time-limited right to lead a service group. It is granted by a majority of the
electorate, which is the set of hosts that vote.
"""

from msgspec import UNSET, Struct, UnsetType, field

from supervisor.base.control.messages import Duration, GroupRequest, OperatorRole, Request


class Elector(Struct, kw_only=True):
    """The state of one voting host."""

    host: str
    reachability: str = field(name="heard")  # "yes" if the host is reachable, and otherwise "no".
    voted_for: str
    # The highest election round that the host has promised to honor.
    promised_round: int | None = field(name="promised")
    suitability: int | None = field(name="suits")  # The host's suitability as leader.
    # The version of the electorate that the host uses.
    electorate_version: int | None = field(name="electorate")


class Election(Struct, kw_only=True):
    """A group's leader and voters. The optional fields are set only if it has an electorate."""

    group: str
    leader: str | None
    leader_id: str | UnsetType | None = UNSET  # The leader's member ID.
    token: int | None  # The token of the leader's lease, which only increases.
    no_leader_reason: str = field(name="because")  # The reason why there is no leader.
    # The state of the responding host in the election.
    local_state: str | UnsetType = field(name="here", default=UNSET)
    has_quorum: bool | UnsetType = field(name="quorum", default=UNSET)
    # The voters whose absence prevents a quorum.
    missing_voters: list[str] | UnsetType = field(name="missing", default=UNSET)
    # The version of the electorate.
    electorate_version: int | UnsetType = field(name="electorate", default=UNSET)
    lease_s: float | UnsetType = UNSET
    # The host that the operator has pinned as the leader.
    pinned_host: str | UnsetType | None = field(name="pin", default=UNSET)
    electors: list[Elector]


class Elections(Struct):
    groups: list[Election]


class ListElections(Request[Elections], tag="lease status"):
    required_role = OperatorRole.VIEW


class GetElection(GroupRequest[Election], tag="lease status"):
    required_role = OperatorRole.VIEW


class SetElectorate(GroupRequest[Election], tag="lease electorate"):
    required_role = OperatorRole.ADMINISTER
    hosts: list[str] = []


class RecoveredElection(Struct, kw_only=True):
    """The electors that a recovery gives up, and the new ones. Both are empty if none is needed."""

    lost: list[str]
    electors: list[str]
    election: Election
    known_loss: list[str] = []  # What is known about the data of the remaining members.


class RecoverElection(GroupRequest[RecoveredElection], tag="lease recover", kw_only=True):
    """Replace a lost majority. Without `lost`, the confirmed names, nothing is changed."""

    required_role = OperatorRole.ADMINISTER
    lost: list[str] | None = None
    wait_s: Duration | None = None


class LeaderChange(GroupRequest[Election], kw_only=True):
    required_role = OperatorRole.OPERATE
    wait_s: Duration | None = None


class StepDown(LeaderChange, tag="lease step-down"):
    pass


class PromoteLeader(LeaderChange, tag="lease promote"):
    host: str


class PinLeader(LeaderChange, tag="lease pin"):
    host: str | None = None  # None removes the pin.
