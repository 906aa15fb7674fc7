"""Compare the files that two archives install, regardless of archive format.

File contents, installed modes and links are compared. Timestamps, directories and the order of
members are ignored.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from hashlib import blake2b
from typing import Any

from hart.archive import members
from hart.archive.extract import Members
from hart.archive.members import MemberKind
from hart.ident import Ident


def difference(one: Members, other: Members, ident: Ident) -> str:
    """Return the path of a file that differs between two archives of a release.

    Return an empty string if the archives are equivalent.
    """
    digests: dict[str, bytes] = {}
    for name, entry in _hash_entries(one, ident, digests):
        digests[name] = entry  # noqa: PERF403  Hard links look up earlier entries.
    missing = set(digests)
    for name, entry in _hash_entries(other, ident, digests):
        if digests.get(name) != entry:
            return name
        missing.discard(name)
    return min(missing, default="")


def _hash_entries(
    reader: Members, ident: Ident, digests: Mapping[str, bytes]
) -> Iterator[tuple[str, bytes]]:
    """Yield the name and a digest of each file and link.

    A hard link gets the digest of its target, which comes earlier in the archive and is looked up
    in `digests`.
    """
    prefix = members.release_prefix(ident)
    for member in reader:
        if member.kind is MemberKind.DIRECTORY:
            continue
        name = "/".join(members.inside(member.name, prefix, thing=reader.thing) or ())
        if member.kind is MemberKind.HARDLINK:
            target = "/".join(members.inside(member.link, prefix, thing=reader.thing) or ())
            yield name, digests.get(target, b"")
            continue
        digest: Any = blake2b(digest_size=32)
        if member.kind is MemberKind.SYMLINK:
            digest.update(b"link\n" + member.link.encode())
        else:
            digest.update(b"%o\n" % members.file_mode(member.mode))
            for part in reader.content():
                digest.update(part)
        yield name, digest.digest()
