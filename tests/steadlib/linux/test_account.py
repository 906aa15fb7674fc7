"""Tests for choosing a service's Unix account (`hab` by default) and inherited environment.

An error's `next` is its suggested next step.
"""

import grp
import os
import pwd
from collections.abc import Callable

import pytest

from steadlib.errors import ServiceError
from steadlib.linux.account import (
    clean_environment,
    describe_missing_default_user,
    get_current_account,
    resolve_account,
)

MISSING = "no-such-user-here"


def test_current_user_is_used_if_switching_is_disabled() -> None:
    """Without the capabilities, or with --own-user, everything runs as the current user."""
    assert resolve_account("nobody", "nogroup", can_switch=False) == get_current_account()
    assert resolve_account(MISSING, svc_group=None, can_switch=False) == get_current_account()


def test_a_package_runs_as_the_user_it_names() -> None:
    nobody = pwd.getpwnam("nobody")
    account = resolve_account("nobody", "nogroup", can_switch=True)
    if os.geteuid() != nobody.pw_uid:
        assert (account.uid, account.home) == (nobody.pw_uid, nobody.pw_dir)
        assert account.get_popen_arguments()["user"] == nobody.pw_uid


def test_missing_user_is_an_error() -> None:
    """Falling back to the current user would silently give the service more privileges."""
    with pytest.raises(ServiceError, match=MISSING) as caught:
        resolve_account(MISSING, svc_group=None, can_switch=True)
    assert f"useradd --system --user-group {MISSING}" in caught.value.next


@pytest.fixture
def set_accounts(monkeypatch: pytest.MonkeyPatch) -> Callable[[set[str], set[str]], None]:
    """Return a function that makes only the given users and groups exist."""

    def patch_accounts(users: set[str], groups: set[str]) -> None:
        real_user, real_group = pwd.getpwnam("nobody"), grp.getgrgid(0)

        def make_lookup(existing: set[str], entry: object) -> Callable[[str], object]:
            return lambda name: entry if name in existing else {}[name]

        monkeypatch.setattr(pwd, "getpwnam", make_lookup(users, real_user))
        monkeypatch.setattr(grp, "getgrnam", make_lookup(groups, real_group))

    return patch_accounts


def test_without_the_default_user_a_service_runs_as_the_supervisors_user(
    set_accounts: Callable[[set[str], set[str]], None],
) -> None:
    """Many hosts have no user hab, and must keep working."""
    set_accounts(set(), set())
    account = resolve_account("hab", "hab", can_switch=True)
    assert account.uid is None  # The user is not switched.
    command = "create it: useradd --system --user-group hab"
    assert (
        account.notice
        == f"runs as {get_current_account().user}: user hab does not exist on this host; {command}"
    )


def test_package_without_a_user_runs_as_current_user_with_a_notice(
    set_accounts: Callable[[set[str], set[str]], None],
) -> None:
    set_accounts(set(), set())
    account = resolve_account(svc_user=None, svc_group=None, can_switch=True)
    assert account.notice.startswith(f"runs as {get_current_account().user}: ")


@pytest.mark.parametrize(
    ("users", "groups", "command"),
    [
        (set(), set(), "groupadd --system www && useradd --system --gid www shop"),
        (set(), {"www"}, "useradd --system --gid www shop"),
        ({"shop"}, set(), "groupadd --system www"),
    ],
)
def test_error_suggests_commands_to_create_the_missing_user_and_group(
    set_accounts: Callable[[set[str], set[str]], None],
    users: set[str],
    groups: set[str],
    command: str,
) -> None:
    set_accounts(users, groups)
    with pytest.raises(ServiceError) as caught:
        resolve_account("shop", "www", can_switch=True)
    assert caught.value.next == f"create it: {command}"


@pytest.mark.parametrize(
    ("existing", "can_switch", "is_reported"),
    [(set(), True, True), (set(), False, False), ({"hab"}, True, False)],
)
def test_a_missing_default_user_is_reported_when_the_supervisor_starts(
    set_accounts: Callable[[set[str], set[str]], None],
    existing: set[str],
    can_switch: bool,
    is_reported: bool,
) -> None:
    """The warning precedes any service running as root, and applies only if users are switched."""
    set_accounts(existing, existing)
    warning = describe_missing_default_user(can_switch=can_switch)
    if is_reported:
        user = get_current_account().user
        assert f"run as {user}; create it: useradd --system --user-group hab" in warning
    else:
        assert warning == ""


@pytest.mark.skipif(os.geteuid() != 0, reason="others never run anything as root")
def test_running_as_root_instead_of_another_user_is_reported() -> None:
    """The notice appears even if the operator chose this with --own-user."""
    assert (
        "runs as root, not as nobody"
        in resolve_account("nobody", "nogroup", can_switch=False).notice
    )
    assert resolve_account("root", "root", can_switch=False).notice == ""


def test_a_service_inherits_no_secret_of_the_supervisor() -> None:
    """Inherited variables are selected with an allowlist."""
    environ = {"SECRET": "x", "STEAD_TOKEN": "y", "TZ": "UTC", "LC_ALL": "C", "https_proxy": "p"}
    inherited = clean_environment(environ, get_current_account())
    assert inherited["TZ"] == "UTC"
    assert inherited["LC_ALL"] == "C"
    assert not {"SECRET", "STEAD_TOKEN", "https_proxy"} & inherited.keys()
    assert (
        clean_environment(environ, get_current_account(), extra_names={"HTTPS_PROXY"})[
            "https_proxy"
        ]
        == "p"
    )
