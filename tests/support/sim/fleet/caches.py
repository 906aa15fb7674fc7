"""Make a simulated fleet faster without changing its history.

All hosts of a fleet share one process, and repeat each other's parsing and signature checks. The
caches here hold only the immutable results of functions that depend on nothing but their arguments,
so a simulated restart cannot inherit any state through them.

Ring traffic and snapshots are authenticated but not encrypted, so a simulated fleet cannot show
that they are confidential. Secrets are still sealed with the real cipher.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from hashlib import blake2b
from pathlib import PurePath
from typing import Any, Final
from unittest.mock import patch

from nacl.bindings import crypto_sign, crypto_sign_open
from nacl.exceptions import CryptoError
from tomli_w import _writer as toml_writer

from hart.template.engine import Template, compile_template
from supervisor.gossip import record_types
from supervisor.gossip.keys import identity, keyring
from supervisor.model.groups import config, facts

PURE_FUNCTIONS: Final[tuple[Callable[..., Any], ...]] = (
    record_types.classify_key,
    config.parse_record,
    facts.parse_service_fact,
)
SOURCE_PACKAGES: Final = ("hart.", "steadlib.", "supervisor.")


class Signatures:
    """Ed25519 signing that skips the verification of the signatures that it has made itself."""

    def __init__(self) -> None:
        self._valid: set[tuple[bytes, bytes]] = set()

    def sign(self, message: bytes, secret_key: bytes) -> bytes:
        signed = crypto_sign(message, secret_key)
        # libsodium's secret key ends with the public key.
        self._valid.add((signed, secret_key[-identity.PUBLIC_KEY_SIZE :]))
        return signed

    def verify(self, signed: bytes, public_key: bytes) -> None:
        if (signed, public_key) not in self._valid:
            crypto_sign_open(signed, public_key)


def append_tag(plaintext: bytes, header: bytes, nonce: bytes, key: bytes) -> bytes:
    """Authenticate ring traffic like the real cipher and with its overhead, without encrypting."""
    tag = blake2b(key + header + nonce + plaintext, digest_size=keyring.TAG_SIZE)
    return plaintext + tag.digest()


def remove_tag(sealed: bytes, header: bytes, nonce: bytes, key: bytes) -> bytes:
    plaintext = sealed[: -keyring.TAG_SIZE]
    if append_tag(plaintext, header, nonce, key) != sealed:
        raise CryptoError("the tag does not match")
    return plaintext


def cache_templates() -> Callable[..., Template]:
    compile_once = cache(compile_template)

    def compile_cached(text: str, *, find_partial: Any = None, **options: Any) -> Template:
        if ">" in text:  # The template may include a partial, which is read from the disk.
            return compile_template(text, find_partial=find_partial, **options)
        return compile_once(text, **options)

    return compile_cached


@cache
def find_importers(function: Callable[..., Any]) -> list[object]:
    """Return the production modules that define or import a function."""
    return [
        module
        for name, module in sys.modules.items()
        if name.startswith(SOURCE_PACKAGES) and vars(module).get(function.__name__) is function
    ]


@contextmanager
def cache_repeated_work() -> Iterator[None]:
    signatures = Signatures()
    functions: dict[Callable[..., Any], object] = {
        function: cache(function) for function in PURE_FUNCTIONS
    }
    functions[compile_template] = cache_templates()
    replacements: dict[object, dict[str, object]] = {
        identity: {"crypto_sign": signatures.sign, "crypto_sign_open": signatures.verify},
        keyring: {"_seal": append_tag, "_open": remove_tag},
        toml_writer: {"format_string": cache(toml_writer.format_string)},
        # A reused path also keeps its string and its hash.
        PurePath: {
            "__truediv__": cache_method(PurePath.__truediv__),
            "joinpath": cache_method(PurePath.joinpath),
        },
    }
    with ExitStack() as stack:
        for function, replacement in functions.items():
            for module in find_importers(function):
                stack.enter_context(patch.object(module, function.__name__, replacement))
        for target, attributes in replacements.items():
            stack.enter_context(patch.multiple(target, **attributes))
        yield


def cache_method(method: Callable[..., PurePath]) -> Callable[..., PurePath]:
    """Cache a method of paths by the path's string, which is faster to compare than the path."""
    results: dict[object, PurePath] = {}

    def call(path: PurePath, *arguments: Any) -> PurePath:
        key = (type(path), str(path), arguments)
        if (result := results.get(key)) is None:
            result = results[key] = method(path, *arguments)
        return result

    return call
