"""Tests for how a new depot (package server) instance takes over the EBS data volume.

The instance must wait until CloudFormation has created or released the volume. `device` is where
the old instance has it attached. Older templates used `LEGACY_DEVICE`, and upgrading from them
requires the old instance to be stopped.
"""

import asyncio
from types import SimpleNamespace

import pytest

from steadlib.clouds.aws.errors import translate_error
from steadlib.errors import InputError, UnavailableError
from supervisor.features.clouds.aws import depot_instance
from supervisor.features.clouds.aws.depot_volume import DEVICE, LEGACY_DEVICE

STACK = "arn:aws:cloudformation:eu-west-1:123456789012:stack/fleet/1"


class FakeAccount:
    """A stack that creates or releases its volume a few calls after it has received a signal."""

    def __init__(self, *, device="", old_state="running", zone="a", errors=None):
        self.metadata, self.old_state, self.zone, self.errors = self, old_state, zone, errors or {}
        self.has_volume = bool(device)
        self.attachments = (
            [{"InstanceId": "i-old", "Device": device, "State": "attached"}] if device else []
        )
        self.events, self.calls_left = [], 4
        self.volume_status = "CREATE_COMPLETE"

    def advance(self):
        if self.events == ["SUCCESS"]:
            self.calls_left -= 1
            if not self.calls_left:
                self.has_volume, self.attachments = True, []
                self.events.append("available")

    async def identity(self):
        return SimpleNamespace(instance="i-new", zone="a")

    async def list_instances(self, _filters):
        return [{"State": {"Name": self.old_state}}]

    async def iter_pages(self, *_, **__):
        self.advance()
        yield {"StackResourceSummaries": [{"LogicalResourceId": "Depot"}]}
        if self.has_volume:
            yield {
                "StackResourceSummaries": [
                    {
                        "LogicalResourceId": "DepotVolume",
                        "PhysicalResourceId": "vol-1",
                        "ResourceStatus": self.volume_status,
                    }
                ]
            }

    async def call(self, _service, operation, **parameters):
        self.advance()
        if code := self.errors.pop(operation, ""):
            raise translate_error(operation, code, "", status=400)
        if operation == "SignalResource":
            self.events.append(parameters["Status"])
        if operation == "AttachVolume":
            self.events.append("attach")
            self.attachments = [{**parameters, "State": "attached"}]
        state = "in-use" if self.attachments else "available"
        return {
            "Volumes": [
                {"AvailabilityZone": self.zone, "State": state, "Attachments": self.attachments}
            ]
        }


@pytest.fixture(autouse=True)
def poll_quickly(monkeypatch):
    monkeypatch.setattr(depot_instance, "POLL_S", 0)
    monkeypatch.setattr(depot_instance, "POLLS_MAX", 20)


def attach(account, owner=STACK):
    return asyncio.run(depot_instance.attach_volume(account, owner))


@pytest.mark.parametrize(
    "options",
    [{}, {"device": DEVICE}, {"device": LEGACY_DEVICE, "old_state": "stopped"}],
    ids=["create", "replace", "upgrade"],
)
def test_the_volume_is_attached_once_after_the_stack_has_released_it(options):
    """Each injected error occurs once, and the call is retried."""
    account = FakeAccount(
        **options, errors={"SignalResource": "AccessDenied", "AttachVolume": "IncorrectState"}
    )
    assert attach(account) == "vol-1"
    account.errors["SignalResource"] = "ValidationError"  # The script is repeated after the update.
    assert attach(account) == "vol-1"
    assert account.events == ["SUCCESS", "available", "attach"]


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"device": LEGACY_DEVICE}, "i-old is not stopped"),
        ({"device": DEVICE, "zone": "b"}, "is in b"),
    ],
)
def test_an_unsafe_update_fails_before_the_old_instance_loses_the_volume(options, reason):
    account = FakeAccount(**options)
    with pytest.raises(InputError, match=reason):
        attach(account)
    assert account.events == ["FAILURE"]


def test_a_volume_that_stays_in_use_is_never_taken():
    account = FakeAccount(device=DEVICE)
    with pytest.raises(UnavailableError, match="vol-1 is in-use"):
        # With a volume ID instead of a stack, as under Terraform, no signal is sent.
        attach(account, "vol-1")
    assert account.events == []


def test_a_volume_is_not_attached_while_the_stack_is_creating_it():
    """CloudFormation waits until a new volume is available, which an attached volume is not."""
    account = FakeAccount()
    account.volume_status = "CREATE_IN_PROGRESS"
    with pytest.raises(UnavailableError):
        attach(account)
    assert "attach" not in account.events
