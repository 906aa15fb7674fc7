"""supervisor/model/secrets/reader.py: one read for all, the last value after a failure, and nothing
quoted.
"""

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

PASSWORD, USER = (
    SecretReference("aws-sm", "db", "password"),
    SecretReference("aws-sm", "db", "user"),
)


class Vault:
    """A source. `text` None: it refuses."""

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


class Bench:
    def __init__(self, period_s: float) -> None:
        self.vault, self.said, self.changed = Vault(), list[str](), list[str]()
        self.secrets = Secrets(
            self.vault,
            period_s=period_s,
            rng=Random(1),
            log=lambda name, because: self.said.append(f"{name}: {because}"),
            changed=self.changed.append,
        )


def run(work: Callable[[Bench], Awaitable[None]], period_s: float = 0.02) -> None:
    async def main() -> None:
        bench = Bench(period_s)
        keeper = asyncio.ensure_future(bench.secrets.run())
        try:
            await work(bench)
        finally:
            keeper.cancel()

    virtual_loop.run(main())


def test_one_call_serves_all_keys_and_services() -> None:
    async def work(bench: Bench) -> None:
        await asyncio.gather(bench.secrets.read([PASSWORD, USER]), bench.secrets.read([PASSWORD]))
        assert bench.vault.reads == 1
        assert bench.secrets.values.values == {PASSWORD: "first", USER: "web-user"}

    run(work, period_s=60.0)


def test_a_changed_value_is_told_to_those_that_use_it_and_the_former_is_hidden_too() -> None:
    async def work(bench: Bench) -> None:
        bench.secrets.set_references("web", {PASSWORD})
        bench.secrets.set_references("other", ())
        await until_async("the secret is read", lambda: bench.secrets.values.values)
        bench.vault.text = '{"password": "second"}'
        await until_async(
            "the new value is read", lambda: bench.secrets.values.values == {PASSWORD: "second"}
        )
        assert set(bench.changed) == {"web"}
        assert bench.secrets.texts_to_redact == {"first", "second"}
        assert bench.said == ["aws-sm:db: has changed"]

    run(work)


def test_a_secret_that_cannot_be_read_keeps_its_value_and_the_reason_is_told_once() -> None:
    async def work(bench: Bench) -> None:
        bench.secrets.set_references("web", {PASSWORD})
        await until_async("the secret is read", lambda: bench.secrets.values.values)
        before, bench.vault.text, reads = bench.vault.text, None, bench.vault.reads
        await until_async("the secret is read again", lambda: bench.vault.reads > reads + 3)
        assert bench.secrets.values.values == {PASSWORD: "first"}
        assert bench.said == [
            (
                "aws-sm:db: AWS aws-sm db: this host's role may not call it (allow it); "
                "using the last known value"
            ),
        ]
        bench.vault.text = before
        await until_async("two messages are logged", lambda: len(bench.said) == 2)
        assert bench.said[1] == "aws-sm:db: is readable again"

    run(work)


def test_what_was_never_read_has_its_reason() -> None:
    async def work(bench: Bench) -> None:
        bench.vault.text = None
        await bench.secrets.read([PASSWORD])
        assert "may not call it (allow it)" in bench.secrets.values.errors[PASSWORD]

    run(work)


@pytest.mark.parametrize("used", [True, False])
def test_what_no_service_uses_is_forgotten(used: bool) -> None:
    async def work(bench: Bench) -> None:
        bench.secrets.set_references("web", {PASSWORD})
        await bench.secrets.read([PASSWORD])
        if not used:
            bench.secrets.set_references("web", ())
            await until_async("the values are dropped", lambda: not bench.secrets.values.values)
            assert bench.secrets.texts_to_redact == frozenset()
        reads = bench.vault.reads
        await asyncio.sleep(0.1)
        assert (bench.vault.reads > reads) == used

    run(work)


def test_many_secrets_that_are_read_together_notify_their_service_once() -> None:
    """Each notification renders the service's files again, with all its secrets."""
    references = {SecretReference("ring", f"web.default/key{number}") for number in range(300)}

    async def work(bench: Bench) -> None:
        bench.secrets.set_references("web", references)
        await until_async(
            "all secrets are read", lambda: len(bench.secrets.values.values) == len(references)
        )
        assert bench.changed == ["web"]
        bench.vault.text = "another value"
        await until_async(
            "all new values are read",
            lambda: set(bench.secrets.values.values.values()) == {"another value"},
        )
        assert bench.changed == ["web", "web"]

    run(work)
