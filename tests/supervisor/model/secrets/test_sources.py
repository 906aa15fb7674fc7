"""Tests for reading secrets from files, environment variables and the ring (cluster)."""

from __future__ import annotations

import asyncio
import codecs
from pathlib import Path

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from steadlib.errors import DeniedError, FormatError, LimitError, SteadError, UsageError
from steadlib.limits import SECRET_MAX
from steadlib.text import decode_secret_input
from supervisor.model.cloud import Clouds
from supervisor.model.secrets.sources import Sources
from supervisor.model.secrets.stored_form import encode_secret


def read(
    reference: str,
    *,
    allowed: tuple[str, ...] = ("file:/", "env:*"),
    ring: str = "",
    **environ: str,
) -> str:
    source, _, name = reference.partition(":")
    return asyncio.run(
        Sources(
            clouds=Clouds({}), environ=environ, allowed=allowed, read_ring_secret=lambda _name: ring
        ).read(source, name)
    )


@pytest.mark.parametrize("source", ["file", "env", "ring"])
@pytest.mark.parametrize("content", ["Geheim1", "Geheim1\n", "Geheim1\r\n", "\ufeffGeheim1\r\n"])
def test_bom_and_trailing_newline_are_stripped(tmp_path: Path, source: str, content: str) -> None:
    file = tmp_path.resolve() / "db"
    file.write_bytes(content.encode())
    assert (
        read(f"{source}:{file if source == 'file' else 'DB'}", ring=content, DB=content)
        == "Geheim1"
    )


def test_spaces_and_additional_newlines_are_preserved(tmp_path: Path) -> None:
    """Editors and `echo` add only one newline, so other whitespace may be intentional."""
    (file := tmp_path.resolve() / "db").write_text(" a b \n\n")
    assert read(f"file:{file}") == " a b \n"


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "is empty"),
        (b"\n", "is empty"),
        (codecs.BOM_UTF8, "is empty"),
        ("Geheim1".encode("utf-16"), "is not UTF-8 text"),
        ("Geheim1".encode("utf-16-le"), "is not UTF-8 text"),
        ("Geheim-ü".encode("latin-1"), "is not UTF-8 text"),
    ],
)
def test_empty_or_non_utf8_secret_is_rejected_without_leaking_it(
    tmp_path: Path, content: bytes, message: str
) -> None:
    (file := tmp_path.resolve() / "db").write_bytes(content)
    with pytest.raises(FormatError, match=message) as caught:
        read(f"file:{file}")
    # `next` is the error's suggested next step.
    assert "Geheim" not in f"{caught.value}{caught.value.next}"
    # Python's decoding error would quote a byte of the secret.
    assert "0x" not in str(caught.value)


def test_permission_covers_the_target_of_trusted_symlinks(tmp_path: Path) -> None:
    """The target's path changes whenever Kubernetes updates a mounted secret."""
    mounted = tmp_path.resolve() / "secrets"
    for directory in ("..1", "..2"):
        (mounted / directory).mkdir(parents=True)
        (mounted / directory / "db").write_text(f"password {directory}")
    mounted.chmod(0o1777)
    (mounted / "db").symlink_to("..data/db")
    (mounted.parent / "run").symlink_to("secrets")
    for directory in ("..1", "..2"):
        (mounted / "..data").unlink(missing_ok=True)
        (mounted / "..data").symlink_to(directory)
        for path, permission in (
            (mounted / "db", mounted / "db"),
            (mounted.parent / "run/db", f"{mounted.parent}/run/"),
        ):
            assert read(f"file:{path}", allowed=(f"file:{permission}",)) == f"password {directory}"


def test_a_link_out_of_an_allowed_directory_is_refused_with_its_target(tmp_path: Path) -> None:
    base = tmp_path.resolve()
    (base / "allowed").mkdir()
    (base / "other").write_text("of another one")
    (base / "allowed/db").symlink_to(base / "other")
    with pytest.raises(DeniedError, match="resolves through symlinks") as caught:
        read(f"file:{base}/allowed/db", allowed=(f"file:{base}/allowed/",))
    assert caught.value.next == f"stead sup run --allow-secret file:{base}/other"


def test_a_missing_secret_is_an_error(tmp_path: Path) -> None:
    for reference in (f"file:{tmp_path.resolve()}/none", "env:NONE"):
        with pytest.raises(SteadError):
            read(reference)


@given(
    st.text(
        st.sampled_from("\n\r\ufeff a") | st.characters(codec="utf-8", min_codepoint=1), min_size=1
    )
)
@example("\n")
@example("line\r")
def test_a_service_gets_exactly_the_value_that_was_encoded_for_the_ring(value: str) -> None:
    assert read("ring:web.default/key", ring=encode_secret(value, "secret")) == value


def test_a_secret_that_an_earlier_version_stored_keeps_its_value() -> None:
    """An upgrade must not change what a running service gets."""
    assert read("ring:web.default/key", ring="first\nsecond\n") == "first\nsecond"


def test_a_value_that_sops_has_not_decrypted_is_not_stored() -> None:
    with pytest.raises(UsageError):
        encode_secret("ENC[AES256_GCM,data:c2VjcmV0,iv:aXY=,tag:dGFn,type:str]", "secret")


def test_a_value_that_hosts_would_refuse_as_too_large_is_not_stored() -> None:
    with pytest.raises(LimitError):
        # The value is exactly at the limit, but the encoding that preserves its newline exceeds it.
        encode_secret("x" * (SECRET_MAX - 1) + "\n", "secret")


@pytest.mark.parametrize(
    ("entered", "value"),
    [
        ("one", "one"),
        (" one \n", " one "),
        ("one\r\n", "one"),
        ("one\n\n", "one\n\n"),
        ("a\nb\n", "a\nb\n"),
        ("a\r\nb\r\n", "a\r\nb\r\n"),
    ],
)
def test_input_removes_the_final_newline_of_a_single_line_only(entered: str, value: str) -> None:
    assert decode_secret_input(entered.encode(), "secret") == value
