"""An application keeps its uploads on storage that three hosts share.

Each host reaches that storage through a FUSE server of its own, which can hang as NFS does.
"""

import signal
import threading
from contextlib import contextmanager
from itertools import count

import pytest

from tests.support.lab import small_fleet
from tests.support.lab.laptop import Exit
from tests.support.lab.small_fleet import SITE_DOMAIN, format_hosts
from tests.support.packages.image_application import write_application
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1800)]
# A request for /NUMBER stores an upload, and any other lists the uploads that can be read.
SERVER = r"""use IO::Socket::INET;
my ($port, $uploads) = @ARGV;
$SIG{PIPE} = 'IGNORE';
umask 077;
mkdir $uploads;
my $server = IO::Socket::INET->new(LocalPort => $port, Listen => 16, ReuseAddr => 1) or die $!;
while (my $client = $server->accept) {
    my ($number) = <$client> =~ m{^GET /(\d+) };
    while (my $line = <$client>) { last if $line eq "\r\n" }
    my $body = "failed";
    if (!$number) {
        $body = join " ", map { open(my $file, "<", $_); <$file> } glob "$uploads/*";
    } elsif (open(my $file, ">", "$uploads/$number")) {
        $body = "stored" if print($file $number) && close($file);
    }
    print $client "HTTP/1.0 200 OK\r\n\r\n$body";
}
"""
FILE = """\
[fleet]
name = "shop"
certificates = "none"

[hosts]
{hosts}
[service.site]
plan = "./site"
roles = ["web"]
domains = ["{domain}"]
update.min_healthy_time = "1s"
"""
IMAGE_PLAN = """\
[package]
name = "wiki"
version = "1.0.0"
[image]
archive = "image.tar"
volumes = ["/data"]
"""
IMAGE_TABLE = """
[service.wiki]
plan = "./wiki"
roles = ["wiki"]
publish = []
shared-data = "/mnt/shared"
"""
MOUNT = "mkdir -p /mnt/shared; mount --bind /srv/exports/{} /mnt/shared"


def create_repository(ann, host):
    ann.folder = ann.home / "shop"
    plan = small_fleet.SITE_PLAN.replace(
        "{{cfg.port}}", "{{cfg.port}} {{pkg.svc_data_path}}/uploads"
    )
    files = {
        "fleet.toml": FILE.format(hosts=format_hosts(host), domain=SITE_DOMAIN),
        "site/plan.toml": plan,
        "site/default.toml": "port = 8080\n",
        "site/src/server.pl": SERVER,
        "wiki/plan.toml": IMAGE_PLAN,
    }
    for name, text in files.items():
        (ann.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (ann.folder / name).write_text(text)
    ann.git("init", "--quiet")
    ann.commit()


def boot(lab, storage):
    """Return three hosts with the same share, and their file servers."""
    for name in ("right", "wrong"):
        (storage / name).mkdir(parents=True)
    servers = dict(lab.boot_with_exports(storage) for _ in range(3))
    for number, host in enumerate(servers):
        # The hosts would give the service's user different IDs.
        lab.run_checked(host, f"useradd --system --uid {900 - 10 * number} other")
        lab.run_checked(host, MOUNT.format("right"))
    lab.point_dns(SITE_DOMAIN, *servers)
    return list(servers), servers


class Visitors:
    def __init__(self, lab):
        self._lab, self._numbers, self.acknowledged = lab, count(1), set()

    def upload(self, host):
        number = str(next(self._numbers))
        if self._lab.get(host, SITE_DOMAIN, f"/{number}", secure=False) == "stored":
            self.acknowledged.add(number)

    @contextmanager
    def uploading(self, *hosts):
        stop, earlier = threading.Event(), len(self.acknowledged)

        def keep_uploading(host):
            while not stop.wait(0.5):
                self.upload(host)

        threads = [threading.Thread(target=keep_uploading, args=[host]) for host in hosts]
        for thread in threads:
            thread.start()
        try:
            until("uploads are stored", lambda: len(self.acknowledged) > earlier + 5)
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    def list_uploads(self, host):
        """Ask a host's own instance, because its reverse proxy would turn to the others."""
        request = r'print $s "GET / HTTP/1.0\r\n\r\n"; print <$s>'
        script = f'$s = IO::Socket::INET->new("127.0.0.1:8080") or exit; {request}'
        response = self._lab.run(host, f"timeout 20 perl -MIO::Socket::INET -e '{script}'").stdout
        return set(response.partition("\n\n")[2].split()) if response else None

    def assert_served_by(self, *hosts):
        for host in hosts:
            expected = set(self.acknowledged)  # Uploads may continue after the list is made.
            assert expected - self.list_uploads(host) == set()


def wait_until_named(ann, host, reason):
    def is_named():
        result = ann.run("status", code=None)
        text = " ".join((result.stdout + result.stderr).split())
        name = host.removeprefix("deploy@").removesuffix(".test")
        return result.returncode and name in text and reason in text

    until(f"the status names {host}", is_named, interval_s=5, within_s=180)


def wait_until_healthy(ann):
    until(
        "the fleet is healthy",
        lambda: ann.run("status", code=None).returncode == 0,
        interval_s=5,
        within_s=240,
    )


def test_every_upload_is_served_while_hosts_and_mounts_fail(lab, ann, tmp_path):
    hosts, file_servers = boot(lab, tmp_path / "storage")
    first, second, third = hosts
    visitors = Visitors(lab)
    create_repository(ann, first)
    ann.commit("fleet.toml", format_hosts(first), format_hosts(*hosts))
    assert "shared-data" in ann.stead("apply", "--yes", code=Exit.CONFLICT)
    assert lab.run(first, "test -e /hab/bin").returncode == 1
    ann.git("revert", "--no-edit", "HEAD")
    ann.run("apply", "--yes")

    with visitors.uploading(first):
        ann.commit("fleet.toml", format_hosts(first), format_hosts(*hosts))
        ann.commit("fleet.toml", new='shared-data = "/mnt/shared"\n')
        ann.run("apply", "--yes")
    visitors.assert_served_by(*hosts)

    ann.run("backup")
    saved = set(visitors.acknowledged)
    visitors.upload(second)
    ann.run("restore", "--yes")
    assert [visitors.list_uploads(host) for host in hosts] == [saved] * 3
    visitors.acknowledged = saved

    with visitors.uploading(*hosts):
        lab.power_off(third)
    visitors.assert_served_by(first, second)

    lab.power_on(third)  # Nothing mounts the share.
    wait_until_named(ann, third, "nothing is mounted")
    lab.run_checked(third, MOUNT.format("wrong"))
    wait_until_named(ann, third, "another share")
    assert "web3" in ann.stead("apply", "--yes", code=Exit.UNAVAILABLE)
    assert visitors.list_uploads(third) is None
    assert list((tmp_path / "storage/wrong").iterdir()) == []
    lab.run_checked(third, f"umount /mnt/shared; {MOUNT.format('right')}")
    wait_until_healthy(ann)

    file_servers[second].send_signal(signal.SIGSTOP)
    try:
        wait_until_named(ann, second, "does not respond")
        lab.run_checked(second, "timeout 20 stead svc status")
        with visitors.uploading(first):
            visitors.assert_served_by(first, third)
    finally:
        file_servers[second].send_signal(signal.SIGCONT)
    wait_until_healthy(ann)
    visitors.assert_served_by(*hosts)

    with visitors.uploading(*hosts):
        ann.commit("fleet.toml", 'shared-data = "/mnt/shared"\n', "")
        ann.commit(
            "fleet.toml",
            format_hosts(second, third),
            format_hosts(second, third).replace('"web"', ""),
        )
        ann.run("apply", "--yes")
    lab.run_checked(first, "umount /mnt/shared; ! mountpoint /hab/svc/site/data")
    visitors.assert_served_by(first)

    lab.run_checked(first, MOUNT.format("right"))
    check_image(ann, hosts, tmp_path / "storage/right")


def check_image(ann, hosts, share):
    """Check that an image's users have the same IDs everywhere, and a purge keeps its files."""
    directory = "/data/$(cat /proc/sys/kernel/random/uuid)"
    setup = f"SETUP=setpriv --reuid=33 --regid=33 --clear-groups mkdir {directory}"
    write_application(ann.folder / "wiki/image.tar", "one", Env=[setup])
    ann.commit("fleet.toml", " = []", ' = ["wiki"]')
    ann.commit("fleet.toml", format_hosts(hosts[0]), f'"{hosts[0]}" = ["web", "wiki"]\n')
    ann.commit("fleet.toml", new=IMAGE_TABLE)

    ann.run("apply", "--yes")

    volume = share / "shop.files/wiki/data/data"
    entries = sorted(volume.iterdir())
    assert len(entries) == 4  # The image has one file, and each host has added a directory.
    assert len({path.stat().st_uid for path in entries}) == 1
    ann.run("backup", "--test", "--service=wiki")
    ann.run("down", "--purge", "--yes")
    assert sorted(volume.iterdir()) == entries
