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
    bison buildah bzip2 c-ares caddy cairo ccache check clang clojure consul coredns coreutils cpio
    cppunit cunit curl cyrus-sasl dbus diffutils docutils doxygen e2fsprogs ed elfutils elixir
    erlang etcd expat expect ffmpeg file findutils fish flatbuffers flex fontconfig freetds
    freetype fribidi gawk gdal gdb gdbm gdk-pixbuf geos gettext ghc giflib gifsicle git glib gmp
    gnupg gnuplot gnutls go gobject-introspection gperf gperftools gpgme gradle graphviz grep groff
    grpcurl gsl gtk2 guile gzip harfbuzz htop hugo icu imagemagick inetutils inotify-tools intltool
    isl jemalloc jq json-c json-glib jsoncpp krb5 lcms2 leiningen lerc less leveldb libaio
    libarchive libassuan libatomic_ops libcap libdeflate libdrm libedit libev libevent libffi
    libgcrypt libgd libgpg-error libiconv libidn2 libimagequant libjpeg-turbo libksba libmd libnl
    libnsl libpcap libpciaccess libpng libpq libpsl libseccomp libsodium libssh2 libtasn1 libtiff
    libtirpc libtool libunistring libunwind libuv libwebp libxcb libxcrypt libxslt libzip lsof
    lttng-ust lua luajit lzip lzo lzop m4 make maven mercurial meson mongo-tools mongodb mosquitto
    mpfr mysql-client nano nasm ncurses nettle nginx ninja npth nspr nss numactl ocaml oniguruma
    openjpeg openldap openssh opentofu p11-kit pango parallel patch patchelf pcre pcre2 perl php
    pixman pkg-config pngquant popt postgresql powershell procps-ng proj prometheus protobuf-c pv
    re2c readline restic ripgrep rsync runc rust sassc sbt sccache scons sed shellcheck snappy
    socat sqlite sshpass strace subversion swig tar terraform texinfo tmux traefik tree tzdata
    unixodbc unzip util-linux valgrind vim virtualenv wget which xcb-proto xxhash xz yaml-cpp
    zeromq zip zlib zsh zstd
"""
_X11_NAMES: Final = """
    fixesproto inputproto kbproto libice libsm libxau libxdmcp libxext libxfixes libxi libxrender
    libxt libxtst recordproto renderproto util-macros xextproto xproto xtrans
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
    "apr-util": "libaprutil",
    "aws-cli": "awscli",
    "bash-static": "bash",
    "bats": "bats-core",
    "bdwgc": "bdw-gc",
    "boost": "libboost-devel",
    "bundler": "ruby",
    "cacerts": "ca-certificates",
    # Later versions of CMake and GCC reject code that the versions in `core` accept.
    "cmake": "cmake/3",
    "corretto": "openjdk/11",
    "cpanminus": "perl-app-cpanminus",
    "db": "libdb",
    "dotnet-asp-core": "dotnet-aspnetcore/3.1",
    "dotnet-core": "dotnet-aspnetcore/3.1",
    "dotnet-core-sdk": "dotnet-sdk/3.1 dotnet-aspnetcore/3.1",
    "gcc": "gxx/9,10-13",
    "gcc-libs": "libgcc libstdcxx",
    "glibc": "libxcrypt",  # Distributions have moved crypt() out of glibc, but `core` has not.
    "jbigkit": "jbig",
    "jq-static": "jq",
    "kubectl": "kubernetes-client",
    "libgeotiff": "geotiff",
    "libmpc": "mpc",
    "libossp-uuid": "ossuuid",
    "libpcre2": "pcre2",
    "libpthread-stubs": "pthread-stubs",
    "librhash": "rhash",
    "libxml2": "libxml2-devel",
    "libyaml": "yaml",
    "llvm": "llvmdev",
    "lz4": "lz4-c",
    "minio": "minio-server",
    "mysql": "mysql/5.7",
    "nghttp2": "libnghttp2",
    "node": "nodejs/22",
    "openssl": "openssl/1-3",
    "openssl11": "openssl/1.1",
    "postgresql-client": "postgresql",
    "protobuf": "libprotobuf",
    "protobuf-cpp": "libprotobuf",
    "python": "python/3.11",
    "python2": "python/2.7",
    "rabbitmq": "rabbitmq-server",
    "redis": "redis-server",
    "ruby": "ruby/3",
    "tcl": "tk",
    **dict.fromkeys(("tomcat7", "tomcat8"), "coreutils"),  # habitat_defaults.py adds Tomcat.
    "userspace-rcu": "liburcu",
    "vault": "vault/1",
    "wget-static": "wget",
    "xlib": "xorg-libx11",
    "yarn": "yarn/1",
}
# A scaffolding stands for these `core` packages. habitat_defaults.py adds its library.
SCAFFOLDING_TOOLS: Final = {
    "scaffolding-go": ("go", "gcc", "git", "make"),
    "scaffolding-node": ("jq-static", "git", "tar"),
}
# Habitat publishes `core` in refresh channels. These are the series that differ from those above,
# for the packages whose releases break compatibility.
_BASE_2025: Final = {
    "aws-cli": "2",
    "cmake": "4",
    **dict.fromkeys(("dotnet-core", "dotnet-core-sdk"), "8"),
    "elixir": "1.17",
    "ffmpeg": "7",
    "gcc": "14",
    "llvm": "18",
    "lua": "5.4",
    "maven": "3.9",
    "mongodb": "8.0",
    "mysql-client": "8.4",
    "openssl": "3",
    **dict.fromkeys(("protobuf", "protobuf-cpp"), "3.21"),
    "python": "3.13",
    "redis": "7",
    "rust": "1.89",
    "vault": "1.19",
}
REFRESH_CHANNELS: Final = {"stable": {}, "base": _BASE_2025, "base-2025": _BASE_2025}
REFRESH_VARIABLE: Final = "HAB_REFRESH_CHANNEL"
# Names that contain their version, such as `node18` and `python39`.
VERSIONED_NAMES: Final = {
    r"(?:corretto|openjdk|jdk|jre)(\d+)": r"openjdk/\1",
    r"dotnet-(\d+)-(runtime|sdk)": r"dotnet-\2/\1",
    r"erlang(\d+)": r"erlang/\1",
    r"go(?:1_)?(1[89]|[2-9]\d)": r"go/1.\1",
    r"node(\d+)": r"nodejs/\1",
    r"postgresql(1\d)(?:-client)?": r"postgresql/\1",
    r"postgresql9(\d)(?:-client)?": r"postgresql/9.\1",
    r"(python|ruby)(\d)_?(\d+)": r"\1/\2.\3",
}
# The versions of these packages say nothing about those of their equivalents.
UNRELATED_VERSIONS: Final = frozenset(
    {"bundler", "busybox", "busybox-static", "cacerts", "gcc-libs", "glibc", "tomcat7", "tomcat8"}
    | SCAFFOLDING_TOOLS.keys()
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


def find_equivalents(dependency: Ident, channel: str = "") -> tuple[CondaDependency, ...] | None:
    """Return the packages that stand in for a dependency, or None if there are none.

    An empty result means that the base system provides it. If conda-forge lacks the requested
    version, another one of the same series is accepted. The refresh channel `channel` decides the
    version of a dependency that names none.
    """
    text = _look_up(dependency.name, channel) if dependency.origin == CORE_ORIGIN else None
    if text is None:
        return None
    packages = [CondaDependency.parse(word) for word in text.split()]
    version = re.match(r"\d+(?:\.\d+)*", dependency.version or "")
    if packages and version and dependency.name not in UNRELATED_VERSIONS:
        length = 1 if packages[0].name in ONE_NUMBER_SERIES else 2
        series = ".".join(version[0].split(".")[:length])
        packages[0] = replace(packages[0], version=",".join(dict.fromkeys((version[0], series))))
    return tuple(packages)


def _look_up(name: str, channel: str) -> str | None:
    if tools := SCAFFOLDING_TOOLS.get(name):
        return " ".join(str(_look_up(tool, channel)) for tool in tools)
    if series := REFRESH_CHANNELS.get(channel, {}).get(name):
        return " ".join(f"{word.partition('/')[0]}/{series}" for word in EQUIVALENTS[name].split())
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
