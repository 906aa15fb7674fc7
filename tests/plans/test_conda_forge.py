"""Tests that packages with conda-forge dependencies run on a minimal system with glibc 2.34."""

import shutil
import subprocess
from textwrap import dedent

import pytest

from hart.installed.tree import InstalledTree
from hart.root import Root
from tests.support.builder.workshop import Workshop
from tests.support.plans.packages import build_archives, install_archives

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(not shutil.which("bwrap"), reason="needs bubblewrap"),
]
HEADER = '[package]\nname = "{}"\nversion = "1"\n'


class OldHost:
    """A root with Red Hat's glibc, a shell and basic tools, and none of this machine's files."""

    def __init__(self, base):
        self.keys = Workshop(base).keys
        self.tree = InstalledTree(Root(base / "host"))
        names = ("sysroot_linux-64/2.34", "bash", "coreutils", "gawk", "grep", "sed")
        system = self.deploy("system", f"deps = {[f'conda:{name}' for name in names]}")
        self.system = self.tree.root.package(system.metadata.deps[0])

    def deploy(self, name, text, *, file="plan.toml", **files):
        text = (HEADER.format(name) if file == "plan.toml" else "") + dedent(text).strip()
        # Each use case must be possible with a short plan.
        assert len(text.splitlines()) <= 15

        def build(workshop):
            return workshop.build(workshop.plan(text, name=name, file=file, **files)).ident

        archives = build_archives(f"old-glibc-{name}", build, recipe=repr((file, text, files)))
        return install_archives(archives, self.tree.root, self.keys)

    def run(self, package, script):
        glibc = self.system / "x86_64-conda-linux-gnu/sysroot/lib64"
        command = [
            shutil.which("bwrap"),
            "--unshare-all",
            "--die-with-parent",
            "--hostname",
            "localhost",
        ]
        command += ["--proc", "/proc", "--dev", "/dev", "--tmpfs", "/tmp", "--chdir", "/tmp"]
        command += ["--ro-bind", self.tree.root.path, self.tree.root.path, "--dir", "/etc"]
        command += ["--symlink", glibc, "/lib64"]
        for directory in ("/bin", "/usr/bin"):
            command += ["--symlink", self.system / "bin", directory]
        setup = "echo 127.0.0.1 localhost >/etc/hosts; /lib64/libc.so.6 | grep -q 'version 2.34'\n"
        environ = self.tree.environment(package, {"PATH": "/bin", "HOME": "/tmp"})
        command += ["/bin/sh", "-ec", setup + script]
        result = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout.strip()


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    return OldHost(tmp_path_factory.mktemp("conda"))


def test_imagemagick_draws_text(host):
    package = host.deploy("images", 'deps = ["conda:imagemagick/7"]')
    script = (
        "magick -size 90x30 xc:white -annotate +5+20 Stead a.jpg; identify -format '%m %k' a.jpg"
    )
    kind, colors = host.run(package, script).split()
    assert kind == "JPEG"
    assert int(colors) > 1  # A blank image would have only one color.


def test_ffmpeg_encodes_a_video(host):
    package = host.deploy("videos", 'deps = ["conda:ffmpeg"]')
    script = """
        ffmpeg -v error -f lavfi -i testsrc=duration=1:rate=10 -pix_fmt yuv420p a.mp4
        ffprobe -v error -show_entries stream=codec_name,nb_frames -of csv=p=0 a.mp4
    """
    assert host.run(package, script) == "h264,10"


def test_rabbitmq_queues_a_message(host):
    package = host.deploy("broker", 'deps = ["conda:rabbitmq-server"]')
    script = """
        export RABBITMQ_MNESIA_BASE=/tmp/data RABBITMQ_LOG_BASE=/tmp/log
        echo cookie >.erlang.cookie; chmod 400 .erlang.cookie
        rabbitmq-server >&2 &
        for _ in $(seq 20); do rabbitmqctl await_startup >&2 && break; done
        rabbitmqctl eval '
            {new, Q} = rabbit_amqqueue:declare(
                rabbit_misc:r(<<"/">>, queue, <<"q">>), true, false, [], none, <<"guest">>),
            Exchange = rabbit_misc:r(<<"/">>, exchange, <<>>),
            Content = rabbit_basic:build_content(rabbit_basic:properties([]), <<"hello">>),
            {ok, Message} = mc_amqpl:message(Exchange, <<"q">>, Content),
            rabbit_queue_type:publish_at_most_once(Exchange, Message).' >&2
        rabbitmqctl list_queues --silent name messages
    """
    # The queue q holds one message.
    assert host.run(package, script).split() == ["q", "1"]


def test_a_pinned_go_compiler_builds_a_program(host):
    plan = """
        build_deps = ["conda:go/1.22"]
        [steps]
        install = 'go build -trimpath -o "$out/bin/hello" "$plan_dir/main.go"'
    """
    source = """
        package main
        import ("fmt"; "runtime"; _ "net")
        func main() { fmt.Print(runtime.Version()) }
    """
    assert host.run(host.deploy("hello", plan, main_dot_go=source), "hello").startswith("go1.22.")


def test_a_habitat_plan_compiles_against_the_replacements_of_core_packages(host):
    plan = """
        pkg_name=crc
        pkg_version=1
        pkg_deps=(core/glibc core/zlib)
        pkg_build_deps=(core/gcc core/patchelf)
        pkg_bin_dirs=(bin)
        do_build() { :; }
        do_install() {
          cd "$pkg_prefix/bin"
          gcc -g $CFLAGS $LDFLAGS -o crc "$PLAN_CONTEXT/crc.c" -lz
          patchelf --set-interpreter "$(pkg_path_for glibc)/lib/ld-linux-x86-64.so.2" crc
        }
    """
    source = (
        '#include <stdio.h>\n#include <zlib.h>\nint main() { printf("%lx", crc32(0, "a", 1)); }'
    )
    package = host.deploy("crc", plan, file="plan.sh", crc_dot_c=source)
    assert host.run(package, "crc") == "e8b7be43"  # The CRC-32 of "a".
