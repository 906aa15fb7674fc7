"""Extract a tar archive while it arrives, so that it needs no disk space of its own."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from hart.archive.entry_reader import read_tar_stream
from hart.archive.tree_writer import write_entries
from steadlib.limits import COPY_CHUNK_SIZE


@contextmanager
def open_tar_sink(root: Path, *, thing: str) -> Iterator[Callable[[bytes], object]]:
    """Yield a function that takes the chunks of a tar archive to extract into `root`.

    Extraction errors are raised when the block ends, so that the sender can finish its transfer.
    """
    read_fd, write_fd = os.pipe()
    with ThreadPoolExecutor(1) as executor, os.fdopen(write_fd, "wb") as pipe:
        extraction = executor.submit(_extract, os.fdopen(read_fd, "rb"), root, thing)
        yield pipe.write
    extraction.result()


def _extract(pipe: BinaryIO, root: Path, thing: str) -> None:
    with pipe:
        try:
            write_entries(read_tar_stream(pipe, thing=thing), root, thing=thing)
        finally:
            while pipe.read(COPY_CHUNK_SIZE):
                continue
