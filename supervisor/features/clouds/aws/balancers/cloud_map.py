"""Use AWS Cloud Map as a load balancer.

Each service is registered as a Cloud Map instance, which clients find through DNS or
DiscoverInstances. For example:

    aws-cloud-map:srv-0123456789abcdef,port=http

Changes in Cloud Map are asynchronous operations that must be polled. Health is queried only if the
Cloud Map service has a health check. An instance counts as drained once it is deregistered and the
TTL of its records has expired.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping
from typing import Any

from steadlib.cli.duration import describe_duration
from steadlib.clouds.aws.client import Aws, CallTarget
from steadlib.errors import NotFoundError
from supervisor.base import clock
from supervisor.features.clouds.aws.balancers.own_address import get_host_address
from supervisor.model.cloud import TargetStore
from supervisor.model.lifecycle.registration import TargetReading, TargetState
from supervisor.model.spec.load_balancer import LoadBalancer

READINGS_BY_STATUS: Mapping[str, TargetReading] = {
    "HEALTHY": TargetReading(TargetState.HEALTHY),
    "UNHEALTHY": TargetReading(TargetState.UNHEALTHY, "its health check is failing"),
    "UNKNOWN": TargetReading(TargetState.INITIAL, "its health is not known yet"),
}


def build_attributes(address: str, port: int) -> dict[str, str]:
    """Return the instance attributes for a RegisterInstance call."""
    address_key = "AWS_INSTANCE_IPV6" if ":" in address else "AWS_INSTANCE_IPV4"
    attributes = {address_key: address}
    if port:
        attributes["AWS_INSTANCE_PORT"] = str(port)
    return attributes


def get_longest_ttl_s(service: Mapping[str, Any]) -> float:
    """Return the longest TTL of a Cloud Map service's DNS records, in seconds."""
    records = service.get("DnsConfig", {}).get("DnsRecords", ())
    return max((float(record.get("TTL", 0)) for record in records), default=0.0)


class CloudMapEntry:
    """The registration of one Stead service in one Cloud Map service.

    `name` is the Stead service, and `port` returns its current port. `target_store` persists the ID
    of the registered instance. Create a new object for each registration and each drain.
    """

    def __init__(
        self,
        aws: Aws,
        balancer: LoadBalancer,
        port: Callable[[], int],
        name: str,
        target_store: TargetStore,
    ) -> None:
        self._aws = aws
        self._balancer = balancer
        self._get_port = port
        self._cloud_map_service_id = balancer.name
        self._call_target = CallTarget(
            region=balancer.option("region"), role=balancer.option("role")
        )
        self._address = balancer.option("address")
        self._stead_service = name
        self._target_store = target_store
        self._operation_id = ""
        self._settings: dict[str, Any] = {}
        # The time at which a removed instance expires from resolver caches.
        self._cached_until = 0.0
        self._is_removed = False

    def __str__(self) -> str:
        return f"{self._address or 'this host'} in Cloud Map service {self._cloud_map_service_id}"

    async def read_target(self, *, age_s: float = 0.0) -> TargetReading:
        """Return the state of the registration. `age_s` is unused, because nothing is cached."""
        if self._operation_id and (reading := await self._poll_operation()) is not None:
            return reading
        if self._is_removed:
            remaining_s = self._cached_until - clock.now()
            if remaining_s > 0:
                return TargetReading(
                    TargetState.DRAINING,
                    "DNS resolvers may cache the record for another "
                    f"{describe_duration(round(remaining_s))}",
                )
            return TargetReading(TargetState.ABSENT)
        await self._read_settings()
        expected = build_attributes(await self._get_address(), self._get_port())
        try:
            response = await self._aws.call(
                "servicediscovery",
                "GetInstance",
                at=self._call_target,
                ServiceId=self._cloud_map_service_id,
                InstanceId=await self._get_instance_id(),
            )
        except NotFoundError as error:
            if error.data.get("code") != "InstanceNotFound":
                raise
            return TargetReading(TargetState.ABSENT)
        registered = response["Instance"].get("Attributes", {})
        if any(registered.get(key) != value for key, value in expected.items()):
            # The service's port or address has changed since it was registered.
            return TargetReading(TargetState.ABSENT)
        if not {"HealthCheckConfig", "HealthCheckCustomConfig"} & self._settings.keys():
            return TargetReading(TargetState.HEALTHY)
        response = await self._aws.call(
            "servicediscovery",
            "GetInstancesHealthStatus",
            at=self._call_target,
            ServiceId=self._cloud_map_service_id,
            Instances=[await self._get_instance_id()],
        )
        status = response.get("Status", {}).get(await self._get_instance_id(), "")
        return READINGS_BY_STATUS.get(status, READINGS_BY_STATUS["UNKNOWN"])

    async def add(self) -> None:
        attributes = build_attributes(await self._get_address(), self._get_port())
        previous_id = self._target_store.get()
        instance_id = await self._get_instance_id()
        if previous_id and previous_id != instance_id:  # The host's address has changed.
            await self._deregister(previous_id)
        # Record the ID before registering, because an unrecorded instance could not be removed
        # later.
        self._target_store.set(instance_id)
        response = await self._aws.call(
            "servicediscovery",
            "RegisterInstance",
            at=self._call_target,
            ServiceId=self._cloud_map_service_id,
            InstanceId=await self._get_instance_id(),
            CreatorRequestId=secrets.token_hex(16),
            Attributes=attributes,
        )
        self._operation_id = response["OperationId"]

    async def remove(self) -> None:
        await self._read_settings()
        await self._deregister(self._target_store.get() or await self._get_instance_id())
        self._is_removed = True
        self._target_store.set("")

    async def _deregister(self, instance: str) -> None:
        try:
            response = await self._aws.call(
                "servicediscovery",
                "DeregisterInstance",
                at=self._call_target,
                ServiceId=self._cloud_map_service_id,
                InstanceId=instance,
            )
            self._operation_id = response["OperationId"]
        except NotFoundError as error:
            if error.data.get("code") != "InstanceNotFound":
                raise

    async def _poll_operation(self) -> TargetReading | None:
        """Poll the last operation, and return None if it has succeeded.

        If it is pending or has failed, return the resulting state of the target.
        """
        response = await self._aws.call(
            "servicediscovery", "GetOperation", at=self._call_target, OperationId=self._operation_id
        )
        operation = response["Operation"]
        if operation.get("Status") in ("SUBMITTED", "PENDING"):
            return TargetReading(
                TargetState.DRAINING if self._is_removed else TargetState.INITIAL,
                "Cloud Map is updating its records",
            )
        self._operation_id = ""
        was_removed = self._is_removed
        if operation.get("Status") == "FAIL":
            self._is_removed = False  # A failed deregistration leaves the instance registered.
            return TargetReading(
                TargetState.UNHEALTHY if was_removed else TargetState.ABSENT,
                "the Cloud Map operation failed: "
                f"{operation.get('ErrorMessage') or operation.get('ErrorCode')}",
            )
        self._cached_until = clock.now() + get_longest_ttl_s(self._settings)
        return None

    async def _get_address(self) -> str:
        self._address = self._address or await get_host_address(
            self._aws, ipv6=self._balancer.option("type") == "AAAA"
        )
        return self._address

    async def _get_instance_id(self) -> str:
        """Return the Cloud Map instance ID.

        The ID is unique within the Cloud Map service, stable across restarts, and at most 64
        characters long.
        """
        address = await self._get_address()
        return f"{self._stead_service[:24]}-{address.replace(':', '-')}"

    async def _read_settings(self) -> None:
        if not self._settings:
            try:
                response = await self._aws.call(
                    "servicediscovery",
                    "GetService",
                    at=self._call_target,
                    Id=self._cloud_map_service_id,
                )
            except NotFoundError:
                raise NotFoundError(
                    f"Cloud Map service {self._cloud_map_service_id}",
                    "does not exist in this account and region",
                    next="aws servicediscovery list-services; or add region=REGION",
                ) from None
            self._settings = response["Service"]
