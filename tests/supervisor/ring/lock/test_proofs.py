"""A proof is valid only for the record and the key with which it was sealed."""

from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from msgspec.structs import replace

from supervisor.model.lock.ssh_keys import (
    compute_fingerprint,
    decode_signature,
    find_signer,
    parse_public_key,
)
from supervisor.ring.lock.core.proofs import Approval, Intent, Proof, get_subject, parse_canonical
from tests.support.explanations import raises_explained
from tests.support.ring.records import ME, PEER, fact

PROOF = Proof(Approval(Intent("ring/freeze", 1)))


def test_a_seal_covers_the_record_the_approval_and_the_key() -> None:
    record = fact(ME, "host", b"one")
    sealed = PROOF.sealed(get_subject(record), ME)
    proof = parse_canonical(sealed, Proof)
    assert proof.is_sealed(get_subject(record.with_proof(sealed)))
    assert not proof.is_sealed(get_subject(fact(ME, "host", b"two")))
    for change in ({"approval": None}, {"key": PEER.public_key}, {"key": b""}, {"seal": b""}):
        assert not replace(proof, **change).is_sealed(get_subject(record))


def test_a_proof_has_only_one_encoding() -> None:
    sealed = PROOF.sealed(b"subject", ME)
    long_array_header = b"\xdc\x00\x04"
    assert parse_canonical(long_array_header + sealed[1:], Proof) is None
    assert parse_canonical(sealed[:-1], Proof) is None


def test_an_ssh_signature_names_its_signer_only_for_its_message() -> None:
    """The signature is the output of `ssh-keygen -Y sign -n stead-ring`."""
    key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAINWqI7x+y0kPUCa4WlhFPp/p8Fz+E7Gptra7gfE8Hnn7"
    signature = decode_signature("""
        -----BEGIN SSH SIGNATURE-----
        U1NIU0lHAAAAAQAAADMAAAALc3NoLWVkMjU1MTkAAAAg1aojvH7LSQ9QJrhaWEU+n+nwXP
        4Tsam2truB8TweefsAAAAKc3RlYWQtcmluZwAAAAAAAAAGc2hhNTEyAAAAUwAAAAtzc2gt
        ZWQyNTUxOQAAAECVvZ48q3ECWlEuBcF//AbRS1GWf1n/lZ7KbakTw3rCLFJy4NsnCCw9zm
        lgYkzvA0kJ0tJlcDhl10jRKdjiEP8N
        -----END SSH SIGNATURE-----
    """)
    assert find_signer(b"deploy", signature) == key
    assert find_signer(b"destroy", signature) == ""


def test_the_signed_bytes_never_change() -> None:
    """Stored approvals and seals must stay valid after an upgrade."""
    assert PROOF.approval.intent.digest.hex() == "be37c4c0d22ba5efc3235524c3c48371"
    seal = parse_canonical(PROOF.sealed(b"subject", ME), Proof).seal
    assert seal.hex().startswith("e2a4143ca3063f9d768440e70b7f39fe")


def test_a_fingerprint_matches_that_of_ssh_keygen() -> None:
    key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAINWqI7x+y0kPUCa4WlhFPp/p8Fz+E7Gptra7gfE8Hnn7"
    assert compute_fingerprint(key) == "SHA256:qKD1GzxIqIvIs/F6mwh6I2NsqeIyR4Q2cvp8PCItpXE"


def test_weak_and_unsupported_keys_are_refused() -> None:
    keys = [rsa.RSAPublicNumbers(65537, 2**bits - 1).public_key() for bits in (1024, 2048)]
    keys.append(ec.derive_private_key(1, ec.SECP256R1()).public_key())
    weak, strong, ecdsa = (
        key.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode() for key in keys
    )
    assert parse_public_key(f"{strong} ann", "line 1") == strong
    for text, facts in ((weak, ["RSA"]), (ecdsa, ["ecdsa-sha2-nistp256"]), ("ssh-ed25519", [])):
        with raises_explained("format", *facts, thing="line 1"):
            parse_public_key(text, "line 1")
