"""Build a container image with a small web server from the test host's own programs."""

from pathlib import Path

from tests.support.packages.oci_archive import (
    Member,
    directory,
    file,
    host_programs,
    make_layer,
    symlink,
    write_image,
)

PROGRAMS = (
    *("sh", "bash", "perl", "setpriv", "unshare", "getent", "timeout", "sleep", "grep", "sed"),
    *("cat", "chown", "id", "ls", "mkdir", "mv", "rm", "stat", "printenv"),
)
# Like many real entry points, this one starts as root, edits /etc and then drops privileges.
ENTRY_POINT = b"""#!/bin/sh
set -e
echo "$GREETING" >/etc/greeting
echo started >/dev/stdout
eval "$SETUP"
exec setpriv --reuid=33 --regid=33 --clear-groups "$@"
"""
# The server responds with its version, or with the client's address. It needs no Perl modules.
SERVER = rb"""
$| = 1;
$SIG{QUIT} = sub { print "got QUIT\n"; exit };
$SIG{PIPE} = 'IGNORE';
$version = `cat /app/version`;
socket(SERVER, 2, 1, 0);
bind(SERVER, pack('S n x12', 2, $ENV{LISTEN} || 80)) && listen(SERVER, 128) or die $!;
while ($peer = accept(CLIENT, SERVER)) {
    sysread(CLIENT, $request, 8192);
    $body = $request =~ m{ /peer } ? join('.', unpack('x4 C4', $peer)) : $version;
    $size = length $body;
    syswrite(CLIENT, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: $size\r\n\r\n$body");
    close CLIENT;
}
"""
CONFIG = {
    "Entrypoint": ["/entry"],
    "Cmd": ["perl", "server.pl"],
    "WorkingDir": "/app",
    "Env": ["GREETING=hello"],
    "ExposedPorts": {"80/tcp": {}},
    "StopSignal": "SIGQUIT",
}


def make_application_layer(version: str, *members: Member) -> bytes:
    return make_layer(
        *host_programs(*(f"/usr/bin/{name}" for name in PROGRAMS)),
        symlink("bin", "usr/bin"),
        directory("tmp", 0o1777),
        file("etc/passwd", b"root:x:0:0::/root:/bin/sh\nwww:x:33:33::/app:/bin/sh\n"),
        file("entry", ENTRY_POINT, mode=0o755),
        file("app/server.pl", SERVER),
        file("app/version", version.encode()),
        directory("data", 0o700, uid=33, gid=33),
        file("data/seed", version.encode(), uid=33, gid=33),
        *members,
    )


def write_application(path: Path, version: str, *members: Member, **config) -> Path:
    return write_image(path, [make_application_layer(version, *members)], **CONFIG | config)
