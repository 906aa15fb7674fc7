"""PyNaCl's functions for signatures, loaded without its others."""

from __future__ import annotations

import subprocess
import sys

import pytest
from nacl import bindings

SEED = bytes(range(32))
SIGN = """
import sys
from hart.keys import ed25519
{before}
public, secret = ed25519.functions().crypto_sign_seed_keypair(bytes(range(32)))
signed = ed25519.functions().crypto_sign(b"text", secret)
print(signed.hex(), ed25519.functions().crypto_sign_open(signed, public), "nacl.bindings" in sys.modules)
"""


@pytest.mark.parametrize(
    ("before", "loads_all"),
    [("", False), ("ed25519.PathFinder = type('Empty', (), {'find_spec': lambda *_: None})", True)],
    ids=["this version", "a version with other files"],
)
def test_signatures_are_those_of_the_whole_library(before: str, loads_all: bool) -> None:
    done = subprocess.run([sys.executable, "-c", SIGN.format(before=before)], capture_output=True, text=True, timeout=60, check=True)
    expected = bindings.crypto_sign(b"text", bindings.crypto_sign_seed_keypair(SEED)[1])
    assert done.stdout == f"{expected.hex()} b'text' {loads_all}\n"
