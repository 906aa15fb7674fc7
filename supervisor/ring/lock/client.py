"""Sign with the operator's SSH key. `ssh-keygen` does the signing, and asks for a passphrase."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from steadlib.errors import DeniedError, FormatError, NotFoundError
from steadlib.messages import to_plain
from steadlib.wire import encode
from supervisor.base.control.signed import NO_KEY
from supervisor.model.lock.grants import Challenge, draft_grant
from supervisor.model.lock.operator_list import OperatorList
from supervisor.model.lock.ssh_keys import NAMESPACE, compute_fingerprint, decode_signature
from supervisor.ring.lock.core.proofs import parse_canonical

KEY_VARIABLE: Final = "STEAD_OPERATOR_KEY"
AGENT_TIMEOUT_S: Final = 10.0
_PROMPT_LOCK: Final = threading.Lock()  # A command for several hosts must not mix its prompts.


def sign_request(challenge_data: bytes, request: Mapping[str, object], *, target: str) -> bytes:
    """Return the signed grant for a request, or NO_KEY if the user has no operator's key."""
    challenge = parse_canonical(challenge_data, Challenge)
    if challenge is None:
        raise FormatError("supervisor", "sent an invalid challenge", next="upgrade Stead here")
    grant = draft_grant(challenge, request, target)
    signature = sign(grant.message, challenge.fingerprints)
    return encode(to_plain(replace(grant, signature=signature))) if signature else NO_KEY


def sign_list(operators: OperatorList, allowed_keys: Collection[str]) -> OperatorList:
    """Sign a list with one of the allowed keys, or raise DeniedError."""
    signature = sign(operators.message, [compute_fingerprint(key) for key in allowed_keys])
    signed = replace(operators, signature=signature)
    if signed.signer not in allowed_keys:
        names = [operator.name for operator in operators.operators if operator.key in allowed_keys]
        raise DeniedError(
            "the operator list",
            f"must be signed by one of these administrators: {', '.join(names)}",
            next=f"add that SSH key to the agent with ssh-add, or set {KEY_VARIABLE} to its file",
        )
    return signed


def sign(message: bytes, fingerprints: Sequence[str]) -> bytes:
    """Sign with the configured key or else the first named one. Return b"" if there is none."""
    if configured := os.environ.get(KEY_VARIABLE):
        return _run_ssh_keygen(message, Path(configured).expanduser())
    if key := _choose_key(_list_agent_keys(), fingerprints):
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "key.pub")
            path.write_text(key)
            return _run_ssh_keygen(message, path)
    paths = dict(_list_key_files())
    key = _choose_key(paths, fingerprints)
    return _run_ssh_keygen(message, paths[key]) if key else b""


def _choose_key(keys: Iterable[str], fingerprints: Sequence[str]) -> str:
    """Return the key whose fingerprint is listed first, or "" if none is listed."""
    keys_by_fingerprint = {}
    for key in keys:
        with suppress(IndexError, ValueError):
            keys_by_fingerprint[compute_fingerprint(key)] = key
    return next(filter(None, map(keys_by_fingerprint.get, fingerprints)), "")


def _list_agent_keys() -> list[str]:
    if not os.environ.get("SSH_AUTH_SOCK") or (program := shutil.which("ssh-add")) is None:
        return []
    try:
        result = subprocess.run(
            [program, "-L"], capture_output=True, timeout=AGENT_TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        return []
    return result.stdout.decode(errors="replace").splitlines()


def _list_key_files() -> Iterator[tuple[str, Path]]:
    """Yield each public key in ~/.ssh with the file of its private key."""
    with suppress(OSError, RuntimeError):  # The user may have no home directory.
        for path in sorted(Path.home().glob(".ssh/*.pub")):
            with suppress(OSError):
                if path.with_suffix("").is_file():
                    yield path.read_text(errors="replace"), path.with_suffix("")


def _run_ssh_keygen(message: bytes, key_file: Path) -> bytes:
    if (program := shutil.which("ssh-keygen")) is None:
        raise NotFoundError(
            "ssh-keygen", "is needed to sign for a locked ring", next="install OpenSSH 8.2 or later"
        )
    with _PROMPT_LOCK, tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        # ssh-keygen may refuse to ask for a passphrase unless its stdin is the terminal.
        try:
            stdin = stack.enter_context(Path("/dev/tty").open("rb", buffering=0)).fileno()
        except OSError:
            stdin = subprocess.DEVNULL
        path = Path(directory, "message")
        path.write_bytes(message)
        arguments = [program, "-Y", "sign", "-n", NAMESPACE, "-f", str(key_file), str(path)]
        result = subprocess.run(arguments, stdin=stdin, capture_output=True, check=False)
        if result.returncode == 0:
            return decode_signature(path.with_suffix(".sig").read_text())
    output = result.stderr.decode(errors="replace")
    lines = output.strip().splitlines() or ["no reason given"]
    raise DeniedError(
        "ssh-keygen",
        f"could not sign the command: {lines[-1]}",
        next=_suggest_remedy(key_file, output),
    )


def _suggest_remedy(key_file: Path, error_output: str) -> str:
    name = shlex.quote(str(key_file))
    if "agent refused" in error_output:
        return "confirm the request in your agent, or unset SSH_AUTH_SOCK to sign with a key file"
    with suppress(OSError):
        is_private_key = b"PRIVATE KEY" in key_file.read_bytes()
        if is_private_key and key_file.stat().st_mode & 0o077:
            return f"chmod 600 {name}"
        # Unlike OpenSSH's own format, a PEM file does not expose its public key.
        if is_private_key and "load public key" in error_output:
            return f"ssh-keygen -y -f {name} > {name}.pub"
    return f"add your key to the agent with ssh-add, or set {KEY_VARIABLE} to its file"
