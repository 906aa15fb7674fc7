"""Tests of how Stead calls restic and classifies its errors."""

import errno
import os

import pytest

from steadlib.errors import DeniedError, NotFoundError, UnavailableError
from steadlib.linux.program import ProgramResult
from supervisor.backups.restic import (
    classify_failure,
    has_vanished,
    list_label_options,
)

BANNER = b"subprocess ssh: Authorized uses only. A wrong password is logged.\n"


@pytest.mark.parametrize("banner", [b"", BANNER])
@pytest.mark.parametrize(
    ("code", "stderr", "error_class"),
    [
        (
            1,
            (
                b"Fatal: unable to open config file: Lstat: file does not exist\n"
                b"Is there a repository at the following location?\n"
            ),
            NotFoundError,
        ),
        (
            10,
            (
                b'{"message_type":"exit_error","code":10,"message":"Fatal: '
                b'repository does not exist"}\n'
            ),
            NotFoundError,
        ),
        (1, b"Fatal: wrong password or no key found\n", DeniedError),
        (12, b"", DeniedError),
        (
            1,
            b"Fatal: unable to open repo: unable to start the sftp session, error: EOF\n",
            UnavailableError,
        ),
    ],
)
def test_ssh_banner_does_not_affect_error_classification(
    banner: bytes, code: int, stderr: bytes, error_class: type
) -> None:
    """Newer versions of restic exit with 10 for a missing repository and 12 for a wrong
    password.
    """
    assert (
        type(classify_failure("backups", ProgramResult(code=code, error_output=banner + stderr)))
        is error_class
    )


@pytest.mark.parametrize(
    ("code", "name", "expected"),
    [
        (errno.ENOENT, "upload", True),
        # This name was not valid UTF-8, so the file may still exist under its real name.
        (errno.ENOENT, "upl\N{REPLACEMENT CHARACTER}ad", False),
        (errno.ENOTCONN, "mount", False),
        (errno.EIO, "upload", False),
    ],
)
def test_only_a_deleted_file_counts_as_vanished(monkeypatch, code, name, expected):
    def fail(_):
        raise OSError(code, os.strerror(code))

    with monkeypatch.context() as patch:
        patch.setattr(os, "lstat", fail)
        result = has_vanished(name)
    assert result is expected


def test_error_includes_message_from_ssh() -> None:
    errors = BANNER + (
        b"subprocess ssh: Permission denied (publickey).\nFatal: unable to start the sftp session\n"
    )
    error = classify_failure("backups", ProgramResult(code=1, error_output=errors))
    assert error.cause == "unable to start the sftp session (ssh: Permission denied (publickey).)"


def test_restore_excludes_selinux_labels(tmp_path, monkeypatch):
    labels = {(tmp_path, "security.selinux"): b"default_t"}
    monkeypatch.setattr(os, "getxattr", lambda *key: labels[key])
    assert list_label_options(tmp_path / "new") == ["--exclude-xattr=security.selinux"]
