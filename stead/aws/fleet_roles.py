"""Take the ring and the roles of a stack from a fleet file."""

from __future__ import annotations

from dataclasses import replace

from stead.aws.template.options import RING_NAME, Fleet
from stead.files.aws_roles import AwsRole
from stead.files.fleet_file import FleetFile
from steadlib.cli.console import warn
from steadlib.errors import FormatError


def add_roles(fleet: Fleet, file: FleetFile) -> Fleet:
    """Return the fleet with the file's AWS roles. The file's services affect only the warnings."""
    fleet = replace(fleet, ring=file.name, roles=list_roles(file))
    _warn_about_services(fleet, file)
    return fleet


def get_account(file: FleetFile) -> str:
    return list_roles(file)[0].account


def list_roles(file: FleetFile) -> tuple[AwsRole, ...]:
    """Return the AWS roles, or raise FormatError unless one stack can have them."""
    roles = tuple(role for _, role in sorted(file.aws_roles.items()))
    if not roles:
        advice = 'add aws = { account = "123456789012" } to a [role.NAME] table'
        raise FormatError(file.source, "has no role that runs on AWS", next=advice)
    if not RING_NAME.fullmatch(file.name):
        raise FormatError(
            f"{file.source} [fleet]", "name must be at most 26 letters, digits and hyphens on AWS"
        )
    for role in roles:
        if role.account != roles[0].account:
            raise FormatError(
                f"{file.source} [role.{role.name}] aws",
                f"has another account than the role {roles[0].name}, but a stack has only one",
                next="correct the account",
            )
    return roles


def _warn_about_services(fleet: Fleet, file: FleetFile) -> None:
    if not file.depot_url and not fleet.depot_address:
        warn("the hosts have no depot; next: set depot in [fleet], or pass --depot AMI")
    specs = "".join(service.spec.render() for service in file.services.values())
    if fleet.port and fleet.load_balancer not in specs:
        warn(
            "no service will receive requests from the load balancer: "
            f'none has load_balancers = ["{fleet.load_balancer}"]'
        )
    for name, service in file.services.items():
        for role in filter(None, map(file.aws_roles.get, service.roles)):
            if service.spec.aws_role and service.spec.aws_role not in role.service_roles:
                warn(
                    f"the role {role.name} may not assume the aws_role of {name}; next: add that "
                    "ARN to service_roles in its aws table"
                )
