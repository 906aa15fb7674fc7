"""Tests for the advice given when the host forbids the user namespaces that the sandbox needs."""

from __future__ import annotations

import pytest

from builder.execution.sandbox.host import suggest_namespace_fix


@pytest.mark.parametrize(
    ("settings", "advice"),
    [
        # Ubuntu since 23.10
        (
            {
                "kernel.apparmor_restrict_unprivileged_userns": "1",
                "user.max_user_namespaces": "31000",
            },
            "apparmor",
        ),
        ({"kernel.unprivileged_userns_clone": "0"}, "unprivileged_userns_clone=1"),
        ({"user.max_user_namespaces": "0"}, "max_user_namespaces=15000"),
        (
            {
                "kernel.apparmor_restrict_unprivileged_userns": "0",
                "user.max_user_namespaces": "31000",
            },
            # No setting blocks namespaces, so a container runtime is the likely cause.
            "container",
        ),
    ],
)
def test_advice_names_the_blocking_kernel_setting(settings: dict[str, str], advice: str) -> None:
    assert advice in suggest_namespace_fix(lambda name: settings.get(name, ""))
