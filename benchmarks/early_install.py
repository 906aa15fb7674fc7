"""Installs a package of 100 MB while it is downloaded, at a rate at which the download takes as long as the installation.

    python benchmarks/early_install.py [--pairs 7]

Each round has three commands, all whole processes: `pkg install FILE`, `pkg download`, and `pkg install` from the depot. The ratio is that
of the last one to the longer of the others. Both downloads go through a proxy that limits their rate. Files are on tmpfs.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.packages import SIZE, STEAD, Bench, fill, seconds
from benchmarks.quick import arguments
from benchmarks.report.figure import RATIO, record

PIECE = 65536
BURST_S = 0.02  # how late the proxy may be without losing time


class SlowProxy:
    """Forwards connections to a port, and limits the rate of what comes back."""

    def __init__(self, port: int) -> None:
        self.to, self.rate = port, float("inf")
        self.port = 0
        self._loop = asyncio.new_event_loop()
        ready = threading.Event()
        threading.Thread(target=self._loop.run_until_complete, args=(self._serve(ready),), daemon=True).start()
        ready.wait()

    async def _serve(self, ready: threading.Event) -> None:
        server = await asyncio.start_server(self._connected, "127.0.0.1", 0)
        self.port = server.sockets[0].getsockname()[1]
        ready.set()
        await server.serve_forever()

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        back, forth = await asyncio.open_connection("127.0.0.1", self.to)
        await asyncio.gather(self._copy(reader, forth, float("inf")), self._copy(back, writer, self.rate))

    async def _copy(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, rate: float) -> None:
        due = self._loop.time()
        with suppress(ConnectionError):
            while data := await source.read(PIECE):
                due = max(due, self._loop.time() - BURST_S) + len(data) / rate
                if (wait := due - self._loop.time()) > 0:
                    await asyncio.sleep(wait)
                sink.write(data)
                await sink.drain()
        sink.close()


@contextmanager
def depot(bench: Bench, artifact: str) -> Iterator[int]:
    """A depot with the package; its port."""
    data = str(bench.home / "depot")
    process = subprocess.Popen(
        [STEAD, "depot", "serve", "--data", data, "--port", "0", "--json"], env=bench.env, stdout=subprocess.PIPE, text=True
    )
    assert process.stdout is not None
    try:
        url = json.loads("".join(iter(process.stdout.readline, "}\n")) + "}")["url"]
        command = [STEAD, "depot", "token", "create", "--data", data, "--account", "bench"]
        token = subprocess.run(command, env=bench.env, capture_output=True, text=True, check=True).stdout.split()[-1]
        bench.env |= {"STEAD_DEPOT_URL": url, "STEAD_TOKEN": token}
        bench.run(STEAD, "origin", "create", "bench")
        bench.run(STEAD, "pkg", "upload", artifact)
        yield int(url.rpartition(":")[2])
    finally:
        process.send_signal(signal.SIGTERM)
        process.wait()


def measure(bench: Bench, proxy: SlowProxy, artifact: str) -> tuple[float, float, float]:
    """Seconds of the installation, the download, and both together."""
    bench.env["STEAD_DEPOT_URL"] = f"http://127.0.0.1:{proxy.port}"
    from_depot = ("bench/large", "--channel", "unstable")
    with bench.fresh():
        installed = seconds(bench.install(artifact))
    proxy.rate = Path(artifact).stat().st_size / installed
    with bench.fresh():
        downloaded = seconds(lambda: bench.run(STEAD, "pkg", "download", *from_depot, root=bench.home / "other"))
    with bench.fresh():
        both = seconds(lambda: bench.run(STEAD, "pkg", "install", *from_depot, root=bench.home / "other"))
    return installed, downloaded, both


def main() -> int:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--pairs", type=int, default=7)
    options.add_argument("--megabytes", type=int, default=SIZE, help=f"of the package (default {SIZE})")
    given = arguments(options, pairs=1, megabytes=1)
    with tempfile.TemporaryDirectory(dir="/dev/shm", prefix="stead-early-") as home:
        bench = Bench(Path(home))
        fill(bench.tree, given.megabytes)
        bench.plan("large", bench.tree)
        bench.build("large", "--format=stead")()
        shutil.rmtree(bench.tree)
        artifact = bench.newest("large")
        with depot(bench, artifact) as port:
            proxy = SlowProxy(port)
            found = [measure(bench, proxy, artifact) for _ in range(given.pairs + 1)][1:]  # Python writes its bytecode in the first
    ratios = sorted(both / max(installed, downloaded) for installed, downloaded, both in found)
    installed, downloaded, both = (statistics.median(column) for column in zip(*found, strict=True))
    record("download and installation of 100 MB together, to the longer one alone", ratios, RATIO, at_most=1.15)
    print(f"install while downloading {statistics.median(ratios):.2f} x  ({ratios[0]:.2f} to {ratios[-1]:.2f})")
    print(f"install {installed:.2f} s, download {downloaded:.2f} s, both {both:.2f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main())
