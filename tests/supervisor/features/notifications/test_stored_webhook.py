"""Tests of the webhook whose URL is stored as a cluster secret, in virtual time."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import FormatError
from supervisor.features.notifications.core.events import Event
from supervisor.features.notifications.message import validate_webhook_url
from supervisor.features.notifications.stored_webhook import StoredWebhook
from supervisor.features.notifications.webhook import Webhook
from supervisor.model.lifecycle.restart_backoff import RestartBackoff
from supervisor.model.secrets.webhook import SECRETS_GROUP, SIGNING_SECRET_NAME, URL_SECRET_NAME
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_programs import fails
from tests.support.supervisor.simulated_supervisor import simulated


@pytest.mark.slow
def test_notifications_follow_the_url_as_it_is_set_changed_and_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first URL also receives the incidents that are already in progress."""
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

        def store_secret(name: str, value: str) -> None:
            assert (
                host.stead(
                    "config", "apply", "--secret", SECRETS_GROUP, name, stdin=value
                ).returncode
                == 0
            )

        def load_crashing_service(name: str) -> None:
            install_package(root, f"t/{name}/1.0/20260101000000")
            host.stub_hook(name, "run", fails(1))
            host.load(f"t/{name}", wait_s=0)
            host.wait(20)

        load_crashing_service("first")
        store_secret(URL_SECRET_NAME, "https://a.example/T0K3N")
        host.wait(5)
        assert (
            "this host cannot send notifications: secret ring:stead.notifications/signing_secret "
            "is not set" in host.log()
        )
        store_secret(SIGNING_SECRET_NAME, "x")
        host.wait(20)
        store_secret(URL_SECRET_NAME, "https://b.example/T0K3N")
        load_crashing_service("second")
        host.stead("config", "secret-readers", SECRETS_GROUP, f"--forget={URL_SECRET_NAME}")
        load_crashing_service("third")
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
def test_invalid_url_is_rejected_without_being_quoted(text: str) -> None:
    with pytest.raises(FormatError) as raised:
        validate_webhook_url(text)
    assert "T0K3N" not in str(raised.value)
