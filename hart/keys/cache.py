"""Manage the key cache, the directory of keys that this host trusts or signs with.

The directory has mode 0700, secret keys have mode 0400, and public keys have mode 0444. Existing
keys are never replaced. Names must match exactly, so `foo` does not find `foo-bar`. Public signing
and encryption keys both use the file name `<name>-<rev>.pub` and are distinguished by their first
line.

The cache rejects:
- a file whose key does not match its name
- a secret key that is a symbolic link or that other users can read
- a directory that other users can write to, because they could add a trusted key

A `Key` holds the key material. Its attribute `key` is its `KeyName`, `<name>-<revision>`.

This module also re-exports the names in `hart/keys/format.py`.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from hart.keys.format import (
    Key,
    KeyKind,
    KeyName,
    PublicBoxKey,
    PublicSigningKey,
    RingKey,
    SecretBoxKey,
    SecretSigningKey,
    generate_box_pair,
    generate_ring_key,
    generate_signing_pair,
    parse_key,
    revision_at,
    service_key_name,
)
from hart.root import Root
from steadlib.errors import (
    ConflictError,
    ErrorCode,
    FormatError,
    NotFoundError,
    SteadError,
    TrustError,
)
from steadlib.files import get_mode, make_dirs, translate_os_errors, write_atomic
from steadlib.limits import KEY_TEXT_MAX

__all__ = [
    "Key",
    "KeyCache",
    "KeyEntry",
    "KeyKind",
    "KeyName",
    "PublicBoxKey",
    "PublicSigningKey",
    "RingKey",
    "SecretBoxKey",
    "SecretSigningKey",
    "generate_box_pair",
    "generate_ring_key",
    "generate_signing_pair",
    "parse_key",
    "revision_at",
    "service_key_name",
]

# For example, `acme-20260101120000.sig.key`.
_KEY_FILE_NAME = re.compile(r"(?P<key>.+-[0-9]{14})\.(?P<suffix>pub|sig\.key|box\.key|sym\.key)")


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyEntry:
    """A file in the key cache.

    If the key is invalid, `kind` and `fingerprint` are None and `problem` gives the reason.
    """

    key: KeyName
    path: Path
    kind: KeyKind | None
    fingerprint: str | None
    problem: str = ""


@dataclass(frozen=True, slots=True)
class KeyCache:
    """A directory of keys. The directory does not have to exist yet."""

    path: Path

    @classmethod
    def choose(cls, root: Root, environ: Mapping[str, str], option: str | None = None) -> KeyCache:
        """Return the cache selected by the command line or the environment.

        The order of precedence is `--cache-key-path`, `STEAD_KEYS`, `HAB_CACHE_KEY_PATH`, and the
        default directory under `root`.
        """
        configured_path = option or environ.get("STEAD_KEYS") or environ.get("HAB_CACHE_KEY_PATH")
        return cls(Path(configured_path).absolute() if configured_path else root.keys)

    def store(self, key: Key) -> Path:
        """Write a key file unless it already exists, and return its path.

        Raise ConflictError if a different key has the same name.
        """
        path = self.path / key.key.file_name(key.kind)
        if self._contains_key(path, key):
            return path
        make_dirs(self.path.parent, mode=0o755)
        make_dirs(self.path, mode=0o700)
        try:
            write_atomic(
                path,
                key.text().encode(),
                mode=0o400 if key.kind.is_secret else 0o444,
                replace=False,
            )
        except ConflictError:  # Another process may have just written the same key.
            if not self._contains_key(path, key):
                raise
        return path

    def store_pair(self, secret: SecretSigningKey | SecretBoxKey) -> tuple[Path, Path]:
        """Write the public and the secret key file, or neither if one of the names conflicts."""
        public = secret.public
        # This raises ConflictError for the secret key before the public key is written.
        self._contains_key(self.path / secret.key.file_name(secret.kind), secret)
        return self.store(public), self.store(secret)

    def _contains_key(self, path: Path, key: Key) -> bool:
        """Return whether `path` exists and contains `key`.

        Raise ConflictError if the file has any other content.
        """
        try:
            existing_key = _read_key_file(path, key.key, secret=key.kind.is_secret)
        except NotFoundError:
            return False
        except FormatError as error:
            raise ConflictError(
                str(path), f"already exists with different content: {error.cause}"
            ) from error
        if existing_key != key:
            kind_note = ""
            if existing_key.kind is not key.kind:
                kind_note = f" (found {existing_key.kind}, expected {key.kind})"
            raise ConflictError(
                str(path),
                f"already exists with a different key{kind_note}",
                next="generate a new key revision; existing keys are never overwritten",
            )
        return True

    def load(self, key: KeyName, kind: KeyKind) -> Key:
        """Load the key with the given name, revision and kind.

        Raise NotFoundError if it is missing, and TrustError if the permissions are unsafe.
        """
        self._require_private_directory()
        loaded_key = _read_key_file(self.path / key.file_name(kind), key, secret=kind.is_secret)
        if loaded_key.kind is not kind:
            raise NotFoundError(
                f"key {key}",
                f"{self.path} has {loaded_key.kind} under this name, not {kind}",
                error_code=ErrorCode.WRONG_KEY_KIND,
            )
        return loaded_key

    def latest(self, name: str, kind: KeyKind) -> Key:
        """Return the latest key with the given name and kind, or raise NotFoundError."""
        self._require_private_directory()
        keys = [
            key
            for key, suffix, _ in self._iter_key_files()
            if key.name == name and suffix == kind.suffix
        ]
        for key in sorted(keys, reverse=True):
            loaded_key = _read_key_file(self.path / key.file_name(kind), key, secret=kind.is_secret)
            if loaded_key.kind is kind:
                return loaded_key
        hint = (
            "stead origin key generate"
            if kind is KeyKind.SIGNING_SECRET
            else "stead origin key download"
        )
        description = {
            KeyKind.SIGNING_SECRET: "secret signing key",
            KeyKind.SIGNING_PUBLIC: "public signing key",
        }.get(kind, f"{kind} key")
        raise NotFoundError(
            f"{description} of {name}", f"is not in {self.path}", next=f"{hint} {name}"
        )

    def latest_secret(self, name: str) -> SecretSigningKey:
        """Return the latest secret signing key, which is also the one Habitat would use."""
        secret_key = self.latest(name, KeyKind.SIGNING_SECRET)
        assert isinstance(secret_key, SecretSigningKey)
        return secret_key

    def latest_public(self, name: str) -> PublicSigningKey:
        public_key = self.latest(name, KeyKind.SIGNING_PUBLIC)
        assert isinstance(public_key, PublicSigningKey)
        return public_key

    def revoke(self, key: KeyName) -> None:
        """Mark a key as revoked, so that its signatures are no longer trusted."""
        path = self._revocation_path(key)
        make_dirs(path.parent, mode=0o700)
        write_atomic(path, b"", mode=0o444)

    def revoked(self, name: str) -> frozenset[KeyName]:
        """Return the revoked keys with the given name."""
        with translate_os_errors(self.path):
            files = [path.stem for path in self.path.glob(f"{name}-*.revoked")]
        return frozenset(key for key in map(KeyName.parse, files) if key.name == name)

    def _revocation_path(self, key: KeyName) -> Path:
        return self.path / f"{key}.revoked"

    def public(self, key: KeyName) -> PublicSigningKey:
        """Return a public signing key, or raise TrustError if it has been revoked.

        This method can be passed as the `Trust` callback of `hart/artifact.py`.
        """
        self.demand_valid(key)
        return self.public_ever(key)

    def demand_valid(self, key: KeyName) -> None:
        """Raise TrustError if the key has been revoked."""
        if get_mode(self._revocation_path(key)):  # The mode is 0 if the file does not exist.
            advice = (
                f"ask the owner of {key.name} to rebuild and promote the package with another key; "
                "installed packages are not affected"
            )
            raise TrustError(
                f"key {key}",
                f"was revoked by {key.name}, so packages signed with it cannot be installed",
                next=advice,
                reason="revoked_key",
            )

    def public_ever(self, key: KeyName) -> PublicSigningKey:
        """Return a public signing key, even if it has been revoked."""
        try:
            public_key = self.load(key, KeyKind.SIGNING_PUBLIC)
        except NotFoundError as error:
            if error.error_code == ErrorCode.WRONG_KEY_KIND:
                cause = error.cause
            else:
                cause = f"is not in {self.path}"
            raise NotFoundError(
                f"public key {key}",
                cause,
                next=(
                    f"stead origin key download {key.name}, or stead origin key import < {key}.pub"
                ),
            ) from error
        assert isinstance(public_key, PublicSigningKey)
        return public_key

    def list(self) -> list[KeyEntry]:
        """Return an entry for every key file, sorted by name and revision.

        A damaged file is reported in the entry's `problem` instead of raising an exception.
        """

        def sort_key(key_file: tuple[KeyName, str, Path]) -> tuple[KeyName, bool, str]:
            # A public key comes first, so that its secret key can be compared with it.
            key_name, file_suffix, _path = key_file
            return key_name, file_suffix != "pub", file_suffix

        entries = []
        public_keys: dict[KeyName, Key] = {}
        for key, suffix, path in sorted(self._iter_key_files(), key=sort_key):
            try:
                loaded_key = _read_key_file(path, key, secret=suffix != "pub")
            except SteadError as error:
                entries.append(
                    KeyEntry(key=key, path=path, kind=None, fingerprint=None, problem=error.cause)
                )
                continue
            if suffix == "pub":
                public_keys[key] = loaded_key
            entries.append(
                KeyEntry(
                    key=key,
                    path=path,
                    kind=loaded_key.kind,
                    fingerprint=loaded_key.fingerprint,
                    problem=_describe_pair_mismatch(loaded_key, public_keys.get(key)),
                )
            )
        return entries

    def free_revision(self, name: str, epoch_s: float) -> str:
        """Return the first unused revision for `name` at or after the time `epoch_s`.

        This gives distinct file names to keys that are generated within the same second.
        """
        used_revisions = {key.revision for key, _, _ in self._iter_key_files() if key.name == name}
        while revision_at(epoch_s) in used_revisions:
            epoch_s += 1.0
        return revision_at(epoch_s)

    def _iter_key_files(self) -> Iterator[tuple[KeyName, str, Path]]:
        """Yield the key name, the file name suffix and the path of each key file."""
        with translate_os_errors(self.path):
            try:
                names = sorted(os.listdir(self.path))  # noqa: PTH208  names are matched, not paths
            except FileNotFoundError:
                return
        for name in names:
            match = _KEY_FILE_NAME.fullmatch(name)
            if match is not None:
                try:
                    yield KeyName.parse(match["key"]), match["suffix"], self.path / name
                except FormatError:
                    continue  # The file name is not a valid key name.

    def _require_private_directory(self) -> None:
        with translate_os_errors(self.path):
            try:
                mode = self.path.stat().st_mode
            except FileNotFoundError:
                return
        if mode & stat.S_IWOTH:
            # Do not suggest changing the mode of a shared directory such as /tmp.
            is_shared = mode & stat.S_ISVTX
            advice = "use a private directory: --cache-key-path DIR or STEAD_KEYS"
            raise TrustError(
                f"key cache {self.path}",
                "other users can write to it",
                next=advice if is_shared else f"chmod 0700 {self.path}, then check its contents",
            )


def _describe_pair_mismatch(key: Key, public: Key | None) -> str:
    if (
        isinstance(key, SecretSigningKey | SecretBoxKey)
        and public is not None
        and public != key.public
    ):
        return "its public key file contains a different key"
    return ""


def _read_key_file(path: Path, key_name: KeyName, *, secret: bool) -> Key:
    """Read a key file and check that its content matches its name.

    A secret key must not be readable by other users.
    """
    flags = os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK | (os.O_NOFOLLOW if secret else 0)
    with translate_os_errors(path):
        try:
            fd = os.open(path, flags)
        except FileNotFoundError:
            raise NotFoundError(str(path), "no such key") from None
        except OSError as error:
            if error.errno == errno.ELOOP:
                raise TrustError(
                    str(path),
                    "a secret key must not be a symbolic link",
                    next=f"replace the symlink with the key file itself: {path}",
                    reason="symlink",
                ) from None
            raise
        with os.fdopen(fd, "rb") as file:
            status = os.fstat(fd)
            if not stat.S_ISREG(status.st_mode):
                raise FormatError(str(path), "is not a regular file", reason="not_a_file")
            if secret and status.st_mode & 0o077:
                raise TrustError(
                    str(path), "other users can read this secret key", next=f"chmod 0400 {path}"
                )
            text = file.read(KEY_TEXT_MAX + 1)
    loaded_key = parse_key(text, thing=str(path))
    if loaded_key.key != key_name:
        raise TrustError(
            str(path),
            f"contains a different key: {loaded_key.key}",
            next="remove the file, or rename it to match the key's name",
            reason="other_key",
        )
    return loaded_key
