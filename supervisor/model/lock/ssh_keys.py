"""Parse SSH public keys, and verify the signatures that `ssh-keygen -Y sign` makes.

A key is represented as in `authorized_keys`, without its comment. The library is imported lazily,
because only locked rings need it.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from functools import lru_cache
from hashlib import sha256
from typing import Final

from steadlib.errors import FormatError

NAMESPACE: Final = "stead-ring"  # It makes the signatures useless for logins and other programs.
RSA_KEY_BYTES: Final = range(279, 536)  # The sizes of RSA keys with 2,048 to 4,096 bits.
SIGNATURE_HEADER: Final = "-----BEGIN SSH SIGNATURE-----"
SIGNATURE_FOOTER: Final = "-----END SSH SIGNATURE-----"


def parse_public_key(text: str, subject: str) -> str:
    """Return a key in its canonical form, or raise FormatError."""
    from sshsig import PublicKey

    advice = "use the content of a .pub file; ssh-keygen -t ed25519 creates one"
    try:
        key: str = PublicKey.from_openssh_str(text).openssh_str()
    except NotImplementedError:
        cause = (
            f"has a key of type {text.partition(' ')[0]}, but only Ed25519 and RSA are supported"
        )
        raise FormatError(subject, cause, next=advice) from None
    except ValueError:
        raise FormatError(subject, "has an incomplete or invalid key", next=advice) from None
    if key.startswith("ssh-rsa") and len(b64decode(key.split()[1])) not in RSA_KEY_BYTES:
        raise FormatError(subject, "has an RSA key that is not 2,048 to 4,096 bits", next=advice)
    return key


def compute_fingerprint(key: str) -> str:
    """Return the fingerprint that `ssh-keygen -l` prints."""
    digest = sha256(b64decode(key.split()[1])).digest()
    return "SHA256:" + b64encode(digest).decode().rstrip("=")


def decode_signature(armored: str) -> bytes:
    return b64decode(armored.strip().removeprefix(SIGNATURE_HEADER).removesuffix(SIGNATURE_FOOTER))


# All writes of a command, and the progress that follows them, share one signature.
@lru_cache(maxsize=1024)
def find_signer(message: bytes, signature: bytes) -> str:
    """Return the key that has signed a message, or "" if the signature is invalid."""
    from sshsig import InvalidSignature, check_signature

    armored = f"{SIGNATURE_HEADER}\n{b64encode(signature).decode()}\n{SIGNATURE_FOOTER}"
    try:
        key: str = check_signature(message, armored, NAMESPACE).openssh_str()
    # The library reports some malformed input with the other exceptions.
    except InvalidSignature, NotImplementedError, ValueError, AssertionError, TypeError:
        return ""
    return key
