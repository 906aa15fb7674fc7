"""Notifications follow the address that the ring stores. In virtual time."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import FormatError
from supervisor.model.spec.restart_backoff import RestartBackoff
from supervisor.monitoring.notifications.core.events import Event
from supervisor.monitoring.notifications.message import (
    SECRETS_GROUP,
    SIGNING_SECRET_NAME,
    URL_SECRET_NAME,
    validate_webhook_url,
)
from supervisor.monitoring.notifications.stored_webhook import StoredWebhook
from supervisor.monitoring.notifications.webhook import Webhook
from tests.support.supervisor.real_supervisor import lay_package
from tests.support.supervisor.simulated_programs import fails
from tests.support.supervisor.simulated_supervisor import simulated


@pytest.mark.slow
def test_a_new_address_gets_the_incidents_that_go_on_and_a_removed_one_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root, sent = Root(tmp_path), list[tuple[str, str]]()

    async def send(webhook: Webhook, event: Event) -> None:
        sent.append((webhook._url, f"{event.kind} {event.detail['group']}"))

    monkeypatch.setattr(Webhook, "__call__", send)
    with simulated(
        root,
        backoff=RestartBackoff(min_s=1, max_s=60),
        in_ring=True,
        parts=[lambda host: StoredWebhook(host, host.rollouts)],
    ) as host:

        def store(name: str, value: str) -> None:
            assert (
                host.stead(
                    "config", "apply", "--secret", SECRETS_GROUP, name, stdin=value
                ).returncode
                == 0
            )

        def crash(name: str) -> None:
            lay_package(root, f"t/{name}/1.0/20260101000000")
            host.does(name, "run", fails(1))
            host.load(f"t/{name}", wait_s=0)
            host.wait(20)

        crash("first")
        store(URL_SECRET_NAME, "https://a.example/T0K3N")
        host.wait(5)
        assert (
            "this host cannot send notifications: secret ring:stead.notifications/signing_secret: "
            "is not set" in host.log()
        )
        store(SIGNING_SECRET_NAME, "x")
        host.wait(20)
        store(URL_SECRET_NAME, "https://b.example/T0K3N")
        crash("second")
        host.stead("config", "secret-readers", SECRETS_GROUP, f"--forget={URL_SECRET_NAME}")
        crash("third")
        assert sent == [
            ("https://a.example/T0K3N", "group down first.default"),
            ("https://b.example/T0K3N", "group down second.default"),
        ]
        assert "T0K3N" not in host.log()


@pytest.mark.parametrize(
    "text",
    [
        "exec:/bin/T0K3N",
        "example.org/T0K3N",
        "https://example.org:x/T0K3N",
        "https://a.example/T0K3N b",
    ],
)
def test_only_a_web_address_is_accepted_and_none_is_quoted(text: str) -> None:
    with pytest.raises(FormatError) as raised:
        validate_webhook_url(text)
    assert "T0K3N" not in str(raised.value)
