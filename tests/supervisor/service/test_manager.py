"""Tests for reconciling a host's services with their spec files, which say what should run."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from hart.ident import Ident
from supervisor.api.host import Host
from supervisor.base.condition import ChangeCondition
from supervisor.base.journal.writer import Journal
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.storage.spec_store import SpecDir
from supervisor.service import manager


def test_error_in_one_service_does_not_block_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The error is reported under the service's name, and its traceback is logged only once."""
    specs, added = SpecDir(tmp_path / "specs"), list[str]()
    for name in ("a", "bad", "z"):
        specs.write(ServiceSpec(ident=Ident("t", name)))

    def add(_host: Host, name: str, _spec: ServiceSpec) -> Any:
        if name == "bad":
            raise ZeroDivisionError("planted")
        added.append(name)
        records = SimpleNamespace(
            not_started_reason="",
            write_error="",
            current=SimpleNamespace(lost=""),
            unknown_spec_reason="",
            set_unknown_spec_reason=str,
        )
        return SimpleNamespace(is_unloading=False, records=records, apply_spec=lambda _: None)

    monkeypatch.setattr(manager, "add_service", add)
    for name in ("start_if_allowed", "recover_lost_release"):
        monkeypatch.setattr(manager, name, lambda *_: None)
    host = SimpleNamespace(
        specs=specs,
        services={},
        spec_errors={},
        shutdown_reason="",
        changed=ChangeCondition(),
        journal=Journal(tmp_path / "journal"),
        sync=SimpleNamespace(notify_services_soon=str),
        set_spec_errors=lambda errors: setattr(host, "spec_errors", errors),
    )
    for _ in range(3):
        manager.reconcile_all(cast(Host, host))
    # The fake `add` does not register the services, so each of the three passes adds them again.
    assert added == ["a", "z"] * 3
    assert host.spec_errors == {"bad": "ZeroDivisionError: planted"}
    assert (tmp_path / "journal").read_text().count("Traceback") == 1
