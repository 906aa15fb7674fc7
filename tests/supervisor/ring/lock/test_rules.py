"""Tests for the operator list of a locked ring, and for the scopes of signed commands.

A locked ring only accepts changes that are signed with an SSH key from its operator list.
"""

import subprocess

import pytest
from msgspec.structs import replace

from steadlib.errors import DeniedError, FormatError
from supervisor.api.commands import table
from supervisor.api.commands.handlers import HANDLERS
from supervisor.model.lock import scopes
from supervisor.model.lock.operator_list import NEVER_LOCKED, find_latest
from supervisor.model.lock.operators_file import parse_operators
from supervisor.model.lock.ssh_keys import compute_fingerprint, find_signer
from supervisor.ring.lock import files
from supervisor.ring.lock.client import sign, sign_list
from tests.support.ring.operator_keys import OperatorAccounts, write_key


@pytest.fixture
def users(tmp_path, monkeypatch):
    return OperatorAccounts(tmp_path, monkeypatch)


def test_operators_file_supports_roles_groups_and_comments(users):
    ann, ci = users.get_line("ann"), users.get_line("ci")
    text = f"# ours\r\n\t{ann}\r\n\r\nrole=operate groups=web.*,a.b {ci} bot # x\r\nany-host c.d"
    parsed = parse_operators(text, "file")
    assert [(entry.name, entry.role, entry.groups) for entry in parsed.operators] == [
        ("ann", "administer", ("*",)),
        ("ci-bot", "operate", ("web.*", "a.b")),
    ]
    assert parsed.open_groups == ("c.d",)
    # Outside its groups, an operator may only view.
    roles = [parsed.operators[1].get_role(group) for group in ("web.eu", "db.default", "")]
    assert roles == ["operate", "view", "view"]


@pytest.mark.parametrize(
    "text",
    [
        "",
        # The list needs an administrator of all groups.
        "role=operate {ann}",
        "groups=web.* {ann}",
        # A key is repeated, or a role or group is invalid.
        "{ann}\n{ann}",
        "{ann}\nrole=admin {bob}",
        "{ann}\ngroups=web {bob}",
        # An option follows the key, or two keys share a line.
        "{ann}\n{bob} role=view",
        "{ann}\n{bob},role=view",
        "{ann}{bob}",
        "{ann} {bob}",
        # The line is unsupported or incomplete.
        "{ann}\nno-pty {bob}",
        "{ann}\nssh-ed25519 AAAAC3Nz",
        "{ann}\nssh-ed25519",
        "{ann}\nany-host",
        "{ann}\necdsa-sha2-nistp256 AAAAE2VjZHNhLXNoYTItbmlzdHAyNTY= eve",
        "-----BEGIN OPENSSH PRIVATE KEY-----",
    ],
)
def test_invalid_operators_file_is_rejected(users, text):
    with pytest.raises(FormatError):
        parse_operators(text.format(ann=users.get_line("ann"), bob=users.get_line("bob")), "file")


@pytest.mark.slow
def test_new_list_must_be_signed_by_an_administrator_of_the_previous_list(users):
    def sign_next(*, signer, previous, operators):
        users.log_in(signer)
        wanted = parse_operators("\n".join(map(users.get_line, operators)), "file")
        ancestors = (previous.id, *previous.ancestors)
        unsigned = replace(wanted, generation=previous.generation + 1, ancestors=ancestors)
        return sign_list(unsigned, wanted.list_administrators())

    first = sign_next(signer="ann", previous=NEVER_LOCKED, operators=["ann", "bob"])
    second = sign_next(signer="bob", previous=first, operators=["bob", "eve"])
    third = sign_next(signer="eve", previous=second, operators=["eve"])
    assert find_latest(first, [third, second]) == third
    # Eve is not on the first list, so her signature needs the second list as a link.
    assert find_latest(first, [third]) == first
    # Ann was removed by the second list and can no longer sign.
    signed_by_ann = sign_next(signer="ann", previous=second, operators=["ann", "bob"])
    assert find_latest(second, [first, signed_by_ann]) == second
    # A list from another branch, or one that was altered after signing, is ignored.
    forked_second = sign_next(signer="bob", previous=first, operators=["ann", "bob"])
    forked_third = sign_next(signer="bob", previous=forked_second, operators=["ann", "bob"])
    assert find_latest(second, [forked_third]) == second
    assert find_latest(second, [replace(third, open_groups=("*",))]) == second
    only_ann = parse_operators(users.get_line("ann"), "file")
    # A host that only knows Ann's key can follow the whole chain.
    assert find_latest(only_ann, [third, second, first]) == third


@pytest.mark.slow
def test_a_user_with_several_keys_signs_with_the_most_privileged_one(users, tmp_path):
    view_key, operate_key, admin_key = (write_key(tmp_path / "ann/.ssh", name) for name in "abc")
    operators = parse_operators(
        f"role=view {view_key}\nrole=operate {operate_key}\n{admin_key}", "file"
    )
    fingerprints = [compute_fingerprint(key) for key in operators.list_keys_by_privilege()]
    # Each round removes the most privileged key from the accepted keys.
    for removed_count, expected_key_line in enumerate((admin_key, operate_key, view_key)):
        accepted_fingerprints = fingerprints[removed_count:]
        signature = sign(b"text", accepted_fingerprints)
        signing_key = find_signer(b"text", signature)
        assert expected_key_line.startswith(signing_key)


@pytest.mark.slow
def test_a_key_file_that_ssh_keygen_cannot_use_is_reported_with_its_remedy(
    users, tmp_path, monkeypatch
):
    key = tmp_path / "ec2.pem"
    subprocess.run(["ssh-keygen", "-q", "-t", "rsa", "-m", "pem", "-N", "", "-f", key], check=True)
    key.with_name("ec2.pem.pub").unlink()
    key.chmod(0o644)
    monkeypatch.setenv("STEAD_OPERATOR_KEY", str(key))
    # The file is world-readable and has no public key. Each error suggests a command in `next` that
    # fixes one of the two problems.
    for _ in range(2):
        with pytest.raises(DeniedError) as refusal:
            sign(b"text", [])
        subprocess.run(refusal.value.next, shell=True, check=True)
    assert sign(b"text", [])


def test_a_host_whose_list_is_damaged_stays_locked(users, tmp_path):
    only_ann = parse_operators(users.get_line("ann"), "file")
    assert files.read_operators(tmp_path) == NEVER_LOCKED
    files.write_operators(tmp_path, only_ann)
    # The list is stored twice. It survives one damaged copy, and is unreadable after two.
    for name, expected in zip(files.LIST_FILES, (only_ann, files.UNREADABLE), strict=True):
        (tmp_path / name).write_bytes(b"")
        assert files.read_operators(tmp_path) == expected


def test_scopes_cover_only_existing_commands_that_are_not_read_only():
    commands = scopes.GROUP_SCOPES.keys() | scopes.RING_SCOPES.keys()
    assert commands <= HANDLERS.keys()
    assert "view" not in map(table.list_required_roles().get, commands)
