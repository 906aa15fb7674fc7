"""Map the packages of Habitat's `core` origin to their equivalents in conda-forge.

The table covers the names that the plans in habitat-sh/core-plans depend on most often, and the
runtimes and servers that applications use. A name is listed only if it means the same software.
"""

from __future__ import annotations

import difflib
import re
from dataclasses import replace
from typing import Final

from builder.plan.conda_dependency import CONDA_PREFIX, CondaDependency
from hart.ident import Ident

CORE_ORIGIN: Final = "core"
_SAME_NAMES: Final = """
    7zip alsa-lib ansible ant at-spi2-atk at-spi2-core atk attr autoconf automake bash bc binutils
    bison bzip2 c-ares caddy cairo ccache check clang clojure consul coredns coreutils cpio
    cppunit curl cyrus-sasl dbus diffutils docutils doxygen e2fsprogs ed elfutils elixir erlang
    etcd expat expect ffmpeg file findutils fish flatbuffers flex fontconfig freetds freetype
    fribidi gawk gdal gdb gdbm gdk-pixbuf geos gettext ghc giflib gifsicle git glib gmp gnupg
    gnuplot gnutls go gobject-introspection gperf gperftools gpgme gradle graphviz grep groff gsl
    gtk2 guile gzip harfbuzz hugo icu imagemagick inetutils inotify-tools intltool jemalloc jq
    json-c json-glib krb5 lcms2 leiningen less leveldb libaio libarchive libassuan libatomic_ops
    libcap libdrm libedit libev libevent libffi libgcrypt libgd libgpg-error libiconv libidn2
    libimagequant libjpeg-turbo libksba libmd libnl libnsl libpcap libpciaccess libpng libpq
    libpsl libseccomp libsodium libssh2 libtasn1 libtiff libtirpc libtool libunistring libunwind
    libuv libwebp libxcb libxslt libzip lsof lua luajit lzip lzo lzop m4 make maven mercurial
    meson mongo-tools mongodb mosquitto mpfr mysql-client nasm ncurses nettle nginx ninja npth
    nspr nss numactl ocaml oniguruma openjpeg openldap openssh p11-kit pango patch patchelf pcre
    pcre2 perl php pixman pkg-config pngquant popt postgresql powershell procps-ng proj prometheus
    protobuf-c pv re2c readline restic ripgrep rsync rust sassc sbt scons sed shellcheck snappy
    socat sqlite sshpass strace subversion swig tar terraform texinfo tmux traefik tree tzdata
    unixodbc unzip util-linux valgrind vim virtualenv wget which xxhash xz yaml-cpp zeromq zip
    zlib zsh zstd
"""
_X11_NAMES: Final = """
    fixesproto inputproto kbproto libice libsm libxau libxdmcp libxext libxfixes libxi libxrender
    libxt libxtst renderproto util-macros xextproto xproto
"""
# The base system of every host provides these.
BASE_SYSTEM_NAMES: Final = frozenset({"glibc", "iana-etc", "linux-headers", "nss-myhostname"})
# Each value lists conda-forge packages. The first one gets the version that a plan asks for.
EQUIVALENTS: Final = {
    **{name: name for name in _SAME_NAMES.split()},
    **{name: f"xorg-{name}" for name in _X11_NAMES.split()},
    **dict.fromkeys(BASE_SYSTEM_NAMES - {"glibc"}, ""),
    **dict.fromkeys(("busybox", "busybox-static"), "bash coreutils gawk grep sed"),
    "acl": "libacl",
    "apr": "libapr",
    "bash-static": "bash",
    "boost": "libboost-devel",
    "bundler": "ruby",
    "cacerts": "ca-certificates",
    # Later versions of CMake and GCC reject code that the versions in `core` accept.
    "cmake": "cmake/3",
    "corretto": "openjdk/11",
    "db": "libdb",
    "gcc": "gxx/9,10-13",
    "gcc-libs": "libgcc libstdcxx",
    "glibc": "libxcrypt",  # Distributions have moved crypt() out of glibc, but `core` has not.
    "jq-static": "jq",
    "libossp-uuid": "ossuuid",
    "libpthread-stubs": "pthread-stubs",
    "libxml2": "libxml2-devel",
    "libyaml": "yaml",
    "llvm": "llvmdev",
    "lz4": "lz4-c",
    "nghttp2": "libnghttp2",
    "node": "nodejs/22",
    "openssl": "openssl/1-3",
    "openssl11": "openssl/1.1",
    "postgresql-client": "postgresql",
    "protobuf": "libprotobuf",
    "python": "python/3.11",
    "python2": "python/2.7",
    "redis": "redis-server",
    "ruby": "ruby/3",
    "tcl": "tk",
    "xlib": "xorg-libx11",
    "yarn": "yarn/1",
}
# Names that contain their version, such as `node18` and `python39`.
VERSIONED_NAMES: Final = {
    r"(?:corretto|openjdk|jdk|jre)(\d+)": r"openjdk/\1",
    r"erlang(\d+)": r"erlang/\1",
    r"go(?:1_)?(1[89]|[2-9]\d)": r"go/1.\1",
    r"node(\d+)": r"nodejs/\1",
    r"postgresql(1\d)(?:-client)?": r"postgresql/\1",
    r"postgresql9(\d)(?:-client)?": r"postgresql/9.\1",
    r"(python|ruby)(\d)_?(\d+)": r"\1/\2.\3",
}
# The versions of these packages say nothing about those of their equivalents.
UNRELATED_VERSIONS: Final = frozenset(
    {"bundler", "busybox", "busybox-static", "cacerts", "gcc-libs", "glibc"}
)
# The first number identifies the series of these packages, and the first two that of all others.
ONE_NUMBER_SERIES: Final = frozenset({"erlang", "gxx", "nodejs", "openjdk"})
# The servers in the `plans` directory of Stead's repository.
READY_MADE_PLANS: Final = (
    "etcd",
    "haproxy",
    "memcached",
    "nginx",
    "postgresql",
    "rabbitmq",
    "redis",
)


def find_equivalents(dependency: Ident) -> tuple[CondaDependency, ...] | None:
    """Return the packages that stand in for a dependency, or None if there are none.

    An empty result means that the base system provides it. If conda-forge lacks the requested
    version, another one of the same series is accepted.
    """
    text = _look_up(dependency.name) if dependency.origin == CORE_ORIGIN else None
    if text is None:
        return None
    packages = [CondaDependency.parse(word) for word in text.split()]
    version = re.match(r"\d+(?:\.\d+)*", dependency.version or "")
    if packages and version and dependency.name not in UNRELATED_VERSIONS:
        length = 1 if packages[0].name in ONE_NUMBER_SERIES else 2
        series = ".".join(version[0].split(".")[:length])
        packages[0] = replace(packages[0], version=",".join(dict.fromkeys((version[0], series))))
    return tuple(packages)


def _look_up(name: str) -> str | None:
    for pattern, replacement in VERSIONED_NAMES.items():
        if match := re.fullmatch(pattern, name):
            return match.expand(replacement)
    return EQUIVALENTS.get(name)


def suggest_dependencies(dependency: Ident) -> list[str]:
    """Return what a plan could name in place of a dependency that was not found."""
    if dependency.origin not in (CORE_ORIGIN, "conda", "conda-forge"):
        return []
    if dependency.name.startswith("scaffolding-"):
        return []
    similar = []
    if dependency.origin == CORE_ORIGIN and find_equivalents(dependency) is None:
        similar = difflib.get_close_matches(dependency.name, EQUIVALENTS, cutoff=0.75)
    version = f"/{dependency.version}" if dependency.version else ""
    return [
        *(f"{CORE_ORIGIN}/{name}" for name in similar),
        f"{CONDA_PREFIX}{dependency.name.lower()}{version}",
    ]
