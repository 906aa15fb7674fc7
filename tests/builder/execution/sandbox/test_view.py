"""Tests for the build sandbox's mounts, and for diagnosing accesses that it blocked.

Legacy plans (`strict=False`) predate the sandbox and get fewer restrictions.
"""

from __future__ import annotations

import fnmatch

from builder.execution.sandbox.bubblewrap import (
    Identity,
    build_bwrap_arguments,
    count_unroutable_packets,
    parse_child_pid,
)
from builder.execution.sandbox.refusals import (
    find_hidden_path,
    find_refusal,
    find_tested_hidden_path,
    tried_local_service,
)
from builder.execution.sandbox.view import (
    Access,
    Host,
    Mount,
    MountRequest,
    compute_mounts,
    find_mount,
    find_toolchain_dirs,
)

HOST = Host(
    # Each value is a symlink's target, or "" for a real directory.
    system_dirs={"/usr": "", "/bin": "usr/bin"},
    etc_entries=(
        "group",
        "hosts",
        "ld.so.cache",
        "passwd",
        "resolv.conf",
        "shadow",
        "ssl/certs",
        "ssl/private",
    ),
    program_dirs=("/home/me/.cargo/bin", "/opt/jdk/bin"),
    homes=("/home/me",),
)


def test_secrets_are_hidden_and_only_the_build_directory_is_writable() -> None:
    request = MountRequest(
        writable={"/build": "/hab/cache/build/web-1"},
        read={"/home/me/web": "/home/me/web"},
        etc_dir="/own",
    )
    mounts = {mount.target: mount for mount in compute_mounts(HOST, request)}
    assert mounts["/build"] == Mount("/build", Access.WRITE, "/hab/cache/build/web-1")
    assert mounts["/etc/resolv.conf"].source == "/own/resolv.conf"
    assert [name for name, mount in mounts.items() if mount.access is Access.WRITE] == ["/build"]
    for hidden in (
        "/etc/shadow",
        "/etc/ssl/private",
        "/home/me/.ssh",
        "/home/me",
        "/run",
        "/hab/cache/keys",
    ):
        assert find_mount(hidden, mounts.values()) is None


def test_legacy_plan_with_network_gets_the_hosts_dns_and_user_files() -> None:
    mounts = {
        mount.target: mount.source
        for mount in compute_mounts(
            HOST, MountRequest(writable={}, network=True, strict=False, etc_dir="/own")
        )
    }
    assert (mounts["/etc/resolv.conf"], mounts["/etc/hosts"], mounts["/etc/passwd"]) == (
        "/etc/resolv.conf",
        "/etc/hosts",
        "/etc/passwd",
    )


def test_secrets_inside_the_project_are_masked() -> None:
    """This includes the signing keys if Stead's root directory is inside the project."""
    request = MountRequest(
        writable={"/w": "/w", "/w/root/pkgs": "/staged"},
        # Each value says whether the path is a directory.
        hidden={"/w/root": True, "/w/.env": False, "/elsewhere": True},
        strict=False,
    )
    mounts = {mount.target: mount.access for mount in compute_mounts(HOST, request)}
    # A directory is masked with an empty one, and a file with an empty read-only file.
    assert (mounts["/w/root"], mounts["/w/.env"], mounts["/w/root/pkgs"]) == (
        Access.EMPTY,
        Access.READ,
        Access.WRITE,
    )
    # A path that is not mounted needs no mask.
    assert "/elsewhere" not in mounts
    assert list(mounts).index("/w/root") < list(mounts).index("/w/root/pkgs")


def test_toolchain_is_mounted_without_neighboring_credentials() -> None:
    """Cargo's token, Docker's logins and the modules of private repositories stay hidden."""
    homes = ["/root"]
    assert find_toolchain_dirs(["/root/.cargo/bin"], homes) == ["/root/.cargo/bin", "/root/.rustup"]
    assert find_toolchain_dirs(
        ["/root/.pyenv/shims", "/root/.pyenv/versions/3.12.1/bin"], homes
    ) == ["/root/.pyenv"]
    assert find_toolchain_dirs(["/root/sdk/go1.26/bin", "/root/go/bin"], homes) == [
        "/root/sdk/go1.26",
        "/root/go/bin",
    ]
    assert "/root/.docker" not in find_toolchain_dirs(["/root/.docker/bin"], homes)
    assert find_toolchain_dirs(["/root", "/opt/jdk/bin", "/srv/tools"], homes) == [
        "/opt/jdk",
        "/srv/tools",
    ]


def test_only_strict_plans_run_as_a_dedicated_user() -> None:
    """Legacy plans may call chown when root builds them."""
    strict = build_bwrap_arguments(
        [], Identity(uses_dedicated_user=True, caller_is_root=True, strict=True), network=False
    )
    assert {"--unshare-user", "--unshare-net", "--unshare-pid"} <= set(strict)
    assert strict[-2:] == ["--remount-ro", "/"]
    legacy = build_bwrap_arguments(
        [], Identity(uses_dedicated_user=False, caller_is_root=True, strict=False), network=True
    )
    assert "CAP_CHOWN" in legacy
    assert not {"--unshare-user", "--unshare-net", "CAP_SYS_ADMIN"} & set(legacy)


def test_unroutable_ipv4_and_ipv6_packets_are_counted() -> None:
    assert (
        count_unroutable_packets(
            "Ip: Forwarding OutNoRoutes\nIp: 2 3\nIcmp: x\nIcmp: 1\n",
            "Ip6InReceives 9\nIp6OutNoRoutes 4\n",
        )
        == 3 + 4  # OutNoRoutes and Ip6OutNoRoutes.
    )
    assert count_unroutable_packets("", "") == 0
    assert (parse_child_pid(b'{ "child-pid": 41, "x": 1 }'), parse_child_pid(b"")) == (41, None)


def test_blocked_path_is_found_in_step_output() -> None:
    """A file that does not exist on the host either is not blamed on the sandbox."""
    mounts = [Mount("/usr", Access.READ, "/usr"), Mount("/w/root", Access.EMPTY)]
    host_files = ["/root/.ssh/id_rsa", "/hab/cache/keys/a.key", "/w/root/x", "/usr/x"]

    def exists_on_host(pattern: str) -> bool:
        return bool(fnmatch.filter(host_files, pattern))

    assert "read /root/.ssh/id_rsa," in str(
        find_refusal(
            ["cat: /root/.ssh/id_rsa: No such file or directory", "make: *** 1"],
            mounts,
            exists_on_host,
        )
    )
    assert "read /hab/cache/keys/*.key," in str(
        find_refusal(
            ["cat: '/hab/cache/keys/*.key': No such file or directory"], mounts, exists_on_host
        )
    )
    assert "read /w/root/x," in str(
        find_refusal(["open /w/root/x: no such file or directory"], mounts, exists_on_host)
    )
    assert "write to /etc/x," in str(
        find_refusal(
            ["touch: cannot touch '/etc/x': Read-only file system"], mounts, exists_on_host
        )
    )
    assert (
        find_refusal(
            [
                "cat: /nowhere: No such file or directory",
                "cat: /usr/x: Permission denied",
                "cc a/b.c: not found",
            ],
            mounts,
            exists_on_host,
        )
        is None
    )


def test_hidden_paths_are_found_in_the_plan_text() -> None:
    """Errors do not always name the missing file, and `test -e` prints no error at all."""
    mounts = [Mount("/usr", Access.READ, "/usr"), Mount("/tmp", Access.WRITE, "/hab/work/tmp")]
    exists_on_host = {
        "/run/db/socket",
        "/opt/tool",
        "/usr/x",
        "/tmp/x",
        "/tmp/made",
        "/hab/work/tmp/made",
    }.__contains__
    assert find_hidden_path("psql -h /run/db/socket", mounts, exists_on_host) == "/run/db/socket"
    assert (
        find_hidden_path("curl unix:///run/db/socket", mounts, exists_on_host) == "/run/db/socket"
    )
    # The sandbox's /tmp is the host's /hab/work/tmp, which has `made` but not `x`.
    assert find_hidden_path("cat /tmp/made /tmp/x", mounts, exists_on_host) == "/tmp/x"
    assert (
        find_hidden_path(
            # Comments, nonexistent paths, mounted paths and paths under $out do not count.
            "# as /opt/tool\n./configure --prefix=/nowhere /usr/x $out/opt/tool",
            mounts,
            exists_on_host,
        )
        == ""
    )
    # `find_tested_hidden_path` considers only the paths in shell file tests.
    for text in (
        "[ -x /opt/tool ] && :",
        "if test -e '/opt/tool'; then",
        '[[ -n $x && -d "/opt/tool" ]]',
        "[ ! -f /opt/tool ]",
    ):
        assert find_tested_hidden_path(text, mounts, exists_on_host) == "/opt/tool", text
    assert (
        find_tested_hidden_path("make PREFIX=/opt/tool; cp -r /opt/tool x", mounts, exists_on_host)
        == ""
    )


def test_refused_connection_is_recognized_in_step_output() -> None:
    """The messages come from curl, Python, Go and Node.js."""
    for line in (
        "curl: (7) Failed to connect to localhost",
        "[Errno 111] Connection refused",
        "connect: connection refused",
        "ECONNREFUSED",
    ):
        assert tried_local_service(["x", line]), line
    assert not tried_local_service(["connected"])
