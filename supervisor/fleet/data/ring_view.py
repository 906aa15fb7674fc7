"""What the ring says about one service's data at one moment. Create a view for each decision.

- A *generation* is one line of the data, which each restore or move begins anew.
- A *holder* is a host that has the latest generation, and a *report* is a host's fact about that.
- A renamed service continues the data of its *former* name, if the file says so.
- In a locked ring, only a host with a permit for the group can outdate or hold its data. Any host
  can remind the others that there has been data, which only keeps an empty instance from starting.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cached_property

from msgspec import Struct

from supervisor.api.host import Host
from supervisor.fleet import role_key
from supervisor.fleet.core import backup_copy_rules, backup_rules, host_reports
from supervisor.fleet.core.data_reports import (
    FIRST_GENERATION,
    CopyRequest,
    DataReport,
    Generation,
    HeldCopy,
    Home,
    SharePlace,
)
from supervisor.fleet.core.data_start_rules import Holder
from supervisor.fleet.core.declaration import Declaration, DeclaredData
from supervisor.fleet.data.records import DataRecords
from supervisor.gossip.messages import MemberHealth


class Target(Struct, frozen=True, kw_only=True):
    """A host that asks for the data of a service that this host is giving up."""

    member_id: str
    service: str  # The name under which it runs the service.
    request: CopyRequest


class RingView:
    """`retained_specs` has the services that have left the file, but run until a change is done."""

    def __init__(
        self,
        host: Host,
        records: DataRecords,
        declaration: Declaration,
        retained_specs: Mapping[str, str],
        name: str,
    ) -> None:
        self.host, self.records, self.declaration, self.name = host, records, declaration, name
        self.retained_specs = retained_specs
        self.declared = declaration.services.get(name)
        self.settings = declaration.data.get(name, DeclaredData())
        self.own_id = host.sys.member_id

    def view_other(self, name: str) -> RingView:
        """Return the view of another service at the same moment."""
        return RingView(self.host, self.records, self.declaration, self.retained_specs, name)

    @cached_property
    def group(self) -> str:
        service = self.host.services.get(self.name.partition(".")[0])
        if service is not None:
            return str(service.spec.service_group)
        return str(self.declared.parse().service_group) if self.declared else f"{self.name}.default"

    @property
    def names(self) -> list[str]:
        """The service's name, and its former one."""
        former = self.settings.source or self.records.get(self.name).other_name
        is_former = bool(former) and former not in self.declaration.services
        return [self.name, former] if is_former else [self.name]

    def read_reports(self, name: str) -> Mapping[str, DataReport]:
        """Return the reports of the other hosts that are believed."""
        everyone = self.records.read_reports(name)
        if not self.host.records.is_locked:
            return everyone
        group = self.group if name == self.name else f"{name}.{self.group.partition('.')[2]}"
        return {key: report for key, report in everyone.items() if self._may_run(key, group)}

    def read_report(self, member_id: str, name: str) -> DataReport | None:
        """Return one host's report. After a rename, both ends of a move can be this host."""
        if member_id == self.own_id:
            return self.records.own_reports.get(name)
        return self.read_reports(name).get(member_id)

    def find_target(self) -> Target | None:
        """Return the host that asks for this host's data. One that only claims a role gets none."""
        successors = [
            name for name, data in self.declaration.data.items() if data.source == self.name
        ]
        successors += filter(None, [self.records.get(self.name).other_name])
        for name in (self.name, *successors):
            for member_id in self.list_receivers(name):
                report = self.read_report(member_id, name)
                request = report.request if report is not None else None
                if request is None or not self.is_reachable(member_id):
                    continue
                if (request.source, request.service) == (self.own_id, self.name):
                    return Target(member_id=member_id, service=name, request=request)
        return None

    def _may_run(self, member_id: str, group: str) -> bool:
        member = self.host.ring.members.get(bytes.fromhex(member_id))
        if member is None:
            return False
        return self.host.records.may_run(member.announcement.public_key, group)

    @cached_property
    def known(self) -> Generation | None:
        """The latest generation, or None if the service has never had data."""
        generations = [self.records.get(name).known for name in self.names]
        for name in self.names:
            generations += [report.known for report in self.read_reports(name).values()]
            if any(report.known for report in self.records.read_reports(name).values()):
                generations.append(FIRST_GENERATION)
        return max(filter(None, generations), default=None)

    @cached_property
    def home(self) -> Home:
        """The share on which the files were last put, or from which they were last taken."""
        homes = (report.home for report in self.read_reports(self.name).values())
        return max((self.records.get(self.name).home, *homes))

    @property
    def share(self) -> SharePlace:
        """Where the files are, or else where the file wants them."""
        home = self.home
        return home.place if home.share_id else self.settings.share or SharePlace()

    @cached_property
    def backup_place(self) -> str:
        """Where the service is backed up, or "" if it is not."""
        has_data = self.known is not None
        return backup_rules.choose_place(self.declaration, self.name, has_data=has_data)

    def iter_holdings(self) -> Iterator[tuple[str, str]]:
        """Yield the ID of each holder, and the name under which it has the data.

        This host counts only for the former name. A host that is switching to the data counts too.
        """
        if (known := self.known) is None:
            return
        for name in self.names:
            for member_id, report in self.read_reports(name).items():
                if report.has_data_of(known):
                    yield member_id, name
            local = self.records.get(name)
            if name != self.name and (
                (local.held == known and not local.is_retired) or local.must_switch
            ):
                yield self.own_id, name

    def read_all_reports(self, name: str) -> dict[str, DataReport]:
        """Return the believed reports, including this host's own."""
        own = self.records.own_reports.get(name, DataReport())
        return {**self.read_reports(name), self.own_id: own}

    def read_copies(self) -> dict[str, HeldCopy]:
        """Return what the reachable copy hosts have. They need no permit to run the service."""
        reports = {**self.records.read_reports(self.name)}
        reports[self.own_id] = self.records.own_reports.get(self.name, DataReport())
        return {
            member_id: copy
            for member_id in backup_copy_rules.choose_copy_hosts(self.declaration, self.name)
            if self.is_reachable(member_id)
            if (copy := reports.get(member_id, DataReport()).held_copy) is not None
        }

    def list_switched_members(self) -> set[str]:
        """Return the hosts whose data directory has the latest generation."""
        reports = self.read_all_reports(self.name)
        return {
            key for key, item in reports.items() if item.holds_known and item.known == self.known
        }

    def list_holders(self) -> tuple[Holder, ...]:
        return tuple(
            Holder(
                member_id=member_id,
                name=self.host.leases.get_member_name(bytes.fromhex(member_id)),
                is_reachable=self.is_reachable(member_id),
                is_assigned=name == self.name and self.is_assigned(member_id),
                is_listed=member_id in self._listed_ids,
                timeline=(self.read_report(member_id, name) or DataReport()).timeline,
            )
            for member_id, name in self.iter_holdings()
        )

    def is_reachable(self, member_id: str) -> bool:
        health = self.host.ring.get_member_health(bytes.fromhex(member_id))
        return member_id == self.own_id or (health is not None and health <= MemberHealth.SUSPECT)

    @cached_property
    def _listed_ids(self) -> set[str]:
        return {host.member_id for host in self.declaration.hosts.values()}

    def list_receivers(self, name: str) -> list[str]:
        """Return the hosts that are listed with a service's role, or have proved its role key."""
        declaration = self.declaration
        receivers = [
            host.member_id
            for host in declaration.hosts.values()
            if name in declaration.list_services(host.roles)
        ]
        if keys := declaration.data.get(name, DeclaredData()).role_keys:
            receivers += [
                member.id.hex()
                for member in self.host.ring.members
                if role_key.read_proven_key(self.host, member).hex() in keys
            ]
        return receivers

    def is_assigned(self, member_id: str) -> bool:
        """Return whether a host is meant to run the service. Without a file, every host is."""
        if self.declared is None:
            return "." in self.name
        owner = self.declaration.owner
        report = host_reports.read_report(self.host.records, bytes.fromhex(member_id), owner)
        roles = self.declaration.list_roles(member_id, report.claimed_roles if report else ())
        return not set(roles).isdisjoint(self.declared.roles)

    @property
    def has_former_identity_data(self) -> bool:
        """Whether this host has the data only from before it became a new member.

        That happens when its disk returns to a snapshot. The data may then lack the last writes, so
        it counts again only once a file gives this member the service.
        """
        is_other = self.records.get(self.name).holder_id not in ("", self.own_id)
        return is_other and not self.is_assigned(self.own_id)

    @property
    def has_several_hosts(self) -> bool:
        """Whether the file allows more than one instance.

        Any number of hosts can claim a role. An Auto Scaling group of one host also has two
        instances while it replaces that host, but they must not both serve.
        """
        roles = set(self.declared.roles if self.declared else ())
        count = sum(not roles.isdisjoint(host.roles) for host in self.declaration.hosts.values())
        # Without a [role] table, hosts that have claimed the role count once they have the data.
        if roles and roles.isdisjoint(self.declaration.roles):
            holders = {member_id for member_id, _ in self.iter_holdings()} | {self.own_id}
            count = max(count, sum(map(self.is_assigned, holders)))
        for role in roles.intersection(self.declaration.roles):
            aws = self.declaration.get_aws_settings(role)
            is_single = aws.get("hosts") == 1 and "scale_cpu" not in aws
            # Any role that can grow counts as two hosts, which is enough for the result.
            count += 1 if is_single else 2
        return count > 1

    def get_address(self) -> str:
        """Return this host's address in the private network, or else in the ring."""
        return self.host.census.network.addresses.get(self.own_id) or self.host.sys.ip
