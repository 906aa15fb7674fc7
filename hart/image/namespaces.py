"""Create the user namespace of an image, and run host programs in it.

The namespace belongs to the service's user, so that pasta can join it without privileges. It is
created with root's capabilities, so restrictions on unprivileged user namespaces do not apply.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from hart.image.owners import Owner, list_mappings
from steadlib.errors import ServiceError
from steadlib.linux.enter_view import CLONE_NEWUSER, call

CLONE_NEWNET: Final = 0x4000_0000
CLONE_NEWPID: Final = 0x2000_0000
PR_SET_SECUREBITS, SECBIT_NO_SETUID_FIXUP = 28, 4


@contextmanager
def create_namespaces(owner: Owner) -> Iterator[Path]:
    """Yield the /proc directory of an idle process in new user and network namespaces."""
    uid, gid = owner

    def unshare() -> None:
        call("user namespace", "prctl", PR_SET_SECUREBITS, SECBIT_NO_SETUID_FIXUP, 0, 0, 0)
        os.setgroups([])
        os.setgid(gid)
        os.setuid(uid)
        call("user namespace", "unshare", CLONE_NEWUSER | CLONE_NEWNET)

    try:
        process = subprocess.Popen(
            ["/bin/cat"],
            stdin=subprocess.PIPE,
            cwd="/",
            env={},
            process_group=0,
            preexec_fn=unshare,  # noqa: PLW1509  It only makes system calls.
        )
    except subprocess.SubprocessError:
        raise ServiceError(
            "this host",
            "does not let root create the user and network namespaces that an image needs",
            next="check the sysctl user.max_user_namespaces, and run Stead with CAP_SYS_ADMIN",
        ) from None
    with process:
        directory = Path(f"/proc/{process.pid}")
        for name, root_id in (("uid_map", uid), ("gid_map", gid)):
            lines = (" ".join(map(str, mapping)) for mapping in list_mappings(uid, root_id))
            (directory / name).write_text("\n".join(lines))
        yield directory


@contextmanager
def become_image_root(owner: Owner) -> Iterator[Callable[[], None]]:
    """Yield a `preexec_fn` that gives a program access to all of a service's files, and no more."""
    with create_namespaces(owner) as process, (process / "ns/user").open("rb") as namespace:

        def enter() -> None:
            call("user namespace", "setns", namespace.fileno(), CLONE_NEWUSER)
            os.setgroups([])
            os.setgid(0)
            os.setuid(0)

        yield enter
