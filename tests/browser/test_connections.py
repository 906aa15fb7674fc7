"""The dashboard works over TLS, and through the SSH tunnel of `stead open`."""

import asyncio
import base64
import hashlib
import os
import signal
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    load_pem_private_key,
)
from playwright.async_api import Page, expect

from hart.keys.cache import generate_ring_key
from hart.root import Root
from supervisor.certificates.pem import new_key
from supervisor.model.settings import HTTP_PORT
from tests.support.browser import browser_page, needs_chromium
from tests.support.certificates.self_signed import certificate_for
from tests.support.fleet.sign_in import sign_in
from tests.support.fleet.watched_ring import COUNTER, create_token, load_script
from tests.support.gateway.buttons import click_and_confirm
from tests.support.ports import free_port
from tests.support.ssh_server import needs_sshd, set_up_ssh
from tests.support.supervisor.real_supervisor import STEAD, RealSupervisor, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), pytest.mark.asyncio, needs_chromium]
OPTIONS = ("--listen-gossip=127.0.0.1:0", "--no-mdns", "--hostname=h1")
FLEET_FILE = '[fleet]\nname = "shop"\n\n[hosts]\n"root@127.0.0.1" = []\n'


async def follow_log_and_stop_service(page: Page, host: RealSupervisor) -> None:
    await page.locator("#hosts").get_by_role("link", name="counter").click()
    await expect(page.locator("#log")).to_contain_text("line 1")
    line_count = (await page.locator("#log").inner_text()).count("\n")
    await expect(page.locator("#log")).to_contain_text(f"line {line_count + 20}")
    await click_and_confirm(page, "Stop", "Stop counter on h1?")
    await expect(page.locator("summary", has_text="Start")).to_be_visible()
    assert host.service_status("counter")["desired"] == "down"
    await asyncio.to_thread(host.send_command, "start", name="counter")
    await expect(page.locator("#now .good")).to_be_visible()


async def test_dashboard_works_over_tls(tmp_path: Path) -> None:
    key, port = new_key(), free_port()
    (tmp_path / "key.pem").write_bytes(key)
    (tmp_path / "certificate.pem").write_bytes(certificate_for("h1", key=key))
    public_key = load_pem_private_key(key, password=None).public_key()
    key_info = public_key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    key_hash = base64.b64encode(hashlib.sha256(key_info).digest()).decode()
    tls = (f"--key={tmp_path}/key.pem", f"--certs={tmp_path}/certificate.pem")
    with run_supervisor(
        Root(tmp_path / "h1"), *OPTIONS, f"--listen-http=127.0.0.1:{port}", *tls
    ) as host:
        load_script(host, "counter", COUNTER)
        async with browser_page(f"https://127.0.0.1:{port}", trusted_key=key_hash) as page:
            await sign_in(page, create_token(host))
            assert [cookie["secure"] for cookie in await page.context.cookies()] == [True]
            await follow_log_and_stop_service(page, host)


@needs_sshd
@pytest.mark.usefixtures("isolation")  # The tunnel leads to the default port.
async def test_dashboard_works_through_stead_open_until_the_command_exits(tmp_path: Path) -> None:
    root = Root(tmp_path / "h1")
    ring_key = {"STEAD_RING_KEY": generate_ring_key("shop", "20260101000000").text()}
    (tmp_path / "fleet.toml").write_text(FLEET_FILE)
    environ = {"PATH": set_up_ssh(tmp_path / "ssh", root), "HOME": str(tmp_path)}
    with run_supervisor(
        root, *OPTIONS, f"--listen-http=127.0.0.1:{HTTP_PORT}", env=ring_key
    ) as host:
        load_script(host, "counter", COUNTER)
        command = await asyncio.create_subprocess_exec(
            *(*STEAD, "open", "--no-browser"),
            cwd=tmp_path,
            env=environ,
            stdout=asyncio.subprocess.PIPE,
            start_new_session=True,
        )
        try:
            assert command.stdout is not None
            link = (await command.stdout.readline()).decode().strip()
            assert link.startswith("http://127.0.0.1:")
            async with browser_page(
                link, other_sites=["http://127.0.0.1:"], expected="net::"
            ) as page:
                await page.goto(link)
                assert f":{HTTP_PORT}/" not in page.url, "the browser must use the tunnel"
                await follow_log_and_stop_service(page, host)
                os.killpg(command.pid, signal.SIGINT)
                assert await command.wait() == 0
                await expect(page.locator("#outdated, [name=token]")).to_be_visible()
            assert host.send_command("sup token list") == []
        finally:
            if command.returncode is None:
                os.killpg(command.pid, signal.SIGINT)
            await command.communicate()
