"""SSH keys for the operators in tests."""

import hashlib

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey


def write_key(directory, name):
    """Write the key pair that belongs to a name, and return its line for an operators file."""
    key = Ed25519PrivateKey.from_private_bytes(hashlib.sha256(name.encode()).digest())
    directory.mkdir(parents=True, exist_ok=True)
    path = directory / name
    path.touch(mode=0o600)
    path.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.OpenSSH,
            serialization.NoEncryption(),
        )
    )
    public = key.public_key().public_bytes(
        serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH
    )
    line = f"{public.decode()} {name}"
    path.with_suffix(".pub").write_text(f"{line}\n")
    return line


class People:
    """The users of a test. Commands run with the home directory of the one who is logged in."""

    def __init__(self, directory, monkeypatch):
        self._directory, self._monkeypatch = directory, monkeypatch
        monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
        self.log_in("ann")

    def get_line(self, name):
        return write_key(self._directory / name / ".ssh", name)

    def log_in(self, name):
        self.get_line(name)
        self._monkeypatch.setenv("HOME", str(self._directory / name))

    def write_file(self, *names, **settings):
        """Write an operators file. `settings` holds the text before a key, by operator."""
        lines = [f"{settings.get(name, '')} {self.get_line(name)}" for name in names]
        path = self._directory / "operators"
        path.write_text("\n".join([*lines, settings.get("extra", "")]))
        return str(path)
