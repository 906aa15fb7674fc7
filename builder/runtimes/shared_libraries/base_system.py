"""The base system: the libraries and programs that a package may expect on every host.

docs/reference/platforms.md documents these lists.
"""

from __future__ import annotations

import posixpath
from typing import Final

LOADERS: Final = ("/lib64/ld-linux-x86-64.so.2", "/lib/ld-linux-aarch64.so.1")
BASE_LIBRARIES: Final = frozenset((
    *map(posixpath.basename, LOADERS), "libanl.so.1", "libc.so.6", "libdl.so.2", "libm.so.6",
    "libmvec.so.1", "libnsl.so.1", "libnss_dns.so.2", "libnss_files.so.2", "libpthread.so.0",
    "libresolv.so.2", "librt.so.1", "libthread_db.so.1", "libutil.so.1",
    "libgcc_s.so.1", "libstdc++.so.6",
))  # fmt: skip
PROGRAM_DIRS: Final = ("/usr/bin", "/bin")
BASE_PROGRAMS: Final = frozenset((
    "sh", "bash", "awk", "find", "getconf", "getent", "grep", "gzip", "hostname", "ldd", "sed",
    "tar", "xargs",
    # The rest belongs to coreutils.
    "[", "base64", "basename", "cat", "chgrp", "chmod", "chown", "comm", "cp", "cut", "date", "dd",
    "df", "dirname", "du", "echo", "env", "expr", "false", "head", "id", "install", "ln", "ls",
    "md5sum", "mkdir", "mkfifo", "mktemp", "mv", "nice", "nohup", "nproc", "od", "paste",
    "printenv", "printf", "pwd", "readlink", "realpath", "rm", "rmdir", "seq", "sha1sum",
    "sha256sum", "sha512sum", "sleep", "sort", "stat", "sync", "tail", "tee", "test", "timeout",
    "touch", "tr", "true", "truncate", "uname", "uniq", "wc", "whoami", "yes",
))  # fmt: skip


def is_base_program(name: str) -> bool:
    """Return whether every host has a program, which is given by its name or its path."""
    directory, file_name = posixpath.split(name)
    return name in LOADERS or (directory in ("", *PROGRAM_DIRS) and file_name in BASE_PROGRAMS)
