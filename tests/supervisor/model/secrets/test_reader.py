"""Tests for the cache that reads secrets from their sources and refreshes them periodically."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from random import Random

import pytest

from hart.config.secret_reference import SecretReference
from steadlib.errors import DeniedError
from supervisor.model.secrets.reader import Secrets
from tests.support.sim import virtual_loop
from tests.support.waiting import until_async

# Two keys of the JSON secret "db" in AWS Secrets Manager.
PASSWORD, USER = (
    SecretReference("aws-sm", "db", "password"),
    SecretReference("aws-sm", "db", "user"),
)


class FakeVault:
    """A fake secret source that denies access while `text` is None."""

    def __init__(self) -> None:
        self.text: str | None = '{"password": "first", "user": "web-user"}'
        self.reads = 0

    async def read(self, source: str, name: str) -> str:
        self.reads += 1
        if source != "ring":  # The ring's secrets are in memory.
            await asyncio.sleep(0)
        if self.text is None:
            raise DeniedError(
                f"AWS {source} {name}", "this host's role may not call it", next="allow it"
            )
        return self.text


class Harness:
    """A secrets cache with a fake source, which records log messages and change notifications."""

    def __init__(self, period_s: float) -> None:
        self.vault, self.messages, self.changed = FakeVault(), list[str](), list[str]()
        self.secrets = Secrets(
            self.vault,
            period_s=period_s,
            rng=Random(1),
            log=lambda name, message: self.messages.append(f"{name}: {message}"),
            changed=self.changed.append,
        )


def run(scenario: Callable[[Harness], Awaitable[None]], period_s: float = 0.02) -> None:
    """Run a scenario in virtual time while the cache refreshes in the background."""

    async def main() -> None:
        harness = Harness(period_s)
        refresh_task = asyncio.ensure_future(harness.secrets.run())
        try:
            await scenario(harness)
        finally:
            refresh_task.cancel()

    virtual_loop.run(main())


def test_one_read_serves_all_keys_and_services() -> None:
    async def scenario(harness: Harness) -> None:
        await asyncio.gather(
            harness.secrets.read([PASSWORD, USER]), harness.secrets.read([PASSWORD])
        )
        assert harness.vault.reads == 1
        assert harness.secrets.values.values == {PASSWORD: "first", USER: "web-user"}

    run(scenario, period_s=60.0)


def test_change_notifies_consumers_and_old_value_stays_redacted() -> None:
    async def scenario(harness: Harness) -> None:
        harness.secrets.set_references("web", {PASSWORD})
        harness.secrets.set_references("other", ())
        await until_async("the secret is read", lambda: harness.secrets.values.values)
        harness.vault.text = '{"password": "second"}'
        await until_async(
            "the new value is read", lambda: harness.secrets.values.values == {PASSWORD: "second"}
        )
        assert set(harness.changed) == {"web"}
        assert harness.secrets.texts_to_redact == {"first", "second"}
        assert harness.messages == ["aws-sm:db: has changed"]

    run(scenario)


def test_read_failure_keeps_the_last_value_and_is_logged_once() -> None:
    async def scenario(harness: Harness) -> None:
        harness.secrets.set_references("web", {PASSWORD})
        await until_async("the secret is read", lambda: harness.secrets.values.values)
        before, harness.vault.text, reads = harness.vault.text, None, harness.vault.reads
        await until_async("the secret is read again", lambda: harness.vault.reads > reads + 3)
        assert harness.secrets.values.values == {PASSWORD: "first"}
        assert harness.messages == [
            (
                "aws-sm:db: AWS aws-sm db: this host's role may not call it (allow it); "
                "using the last known value"
            ),
        ]
        harness.vault.text = before
        await until_async("two messages are logged", lambda: len(harness.messages) == 2)
        assert harness.messages[1] == "aws-sm:db: is readable again"

    run(scenario)


def test_failed_first_read_records_the_error() -> None:
    async def scenario(harness: Harness) -> None:
        harness.vault.text = None
        await harness.secrets.read([PASSWORD])
        assert "may not call it (allow it)" in harness.secrets.values.errors[PASSWORD]

    run(scenario)


@pytest.mark.parametrize("used", [True, False])
def test_unused_secret_is_dropped_and_no_longer_read(used: bool) -> None:
    async def scenario(harness: Harness) -> None:
        harness.secrets.set_references("web", {PASSWORD})
        await harness.secrets.read([PASSWORD])
        if not used:
            harness.secrets.set_references("web", ())
            await until_async("the values are dropped", lambda: not harness.secrets.values.values)
            assert harness.secrets.texts_to_redact == frozenset()
        reads = harness.vault.reads
        await asyncio.sleep(0.1)
        assert (harness.vault.reads > reads) == used

    run(scenario)


def test_many_secrets_that_are_read_together_notify_their_service_once() -> None:
    """Each notification renders the service's files again, with all its secrets."""
    references = {SecretReference("ring", f"web.default/key{number}") for number in range(300)}

    async def scenario(harness: Harness) -> None:
        harness.secrets.set_references("web", references)
        await until_async(
            "all secrets are read", lambda: len(harness.secrets.values.values) == len(references)
        )
        assert harness.changed == ["web"]
        harness.vault.text = "another value"
        await until_async(
            "all new values are read",
            lambda: set(harness.secrets.values.values.values()) == {"another value"},
        )
        assert harness.changed == ["web", "web"]

    run(scenario)
