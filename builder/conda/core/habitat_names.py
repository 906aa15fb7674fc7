"""Map the packages of Habitat's `core` origin to their equivalents in conda-forge.

The table covers the names that the plans in habitat-sh/core-plans depend on most often, and the
runtimes and servers that applications use. A name is listed only if it means the same software.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from builder.conda.core.habitat_series import DEFAULT_CHANNEL, REFRESH_CHANNELS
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
    mpfr nano nasm ncurses nettle nginx ninja npth nspr nss numactl ocaml oniguruma
    openjpeg openldap openssh opentofu p11-kit pango parallel patch patchelf pcre pcre2 perl php
    pixman pkg-config pngquant popt postgresql powershell procps-ng proj prometheus protobuf-c pv
    re2c readline restic ripgrep rsync runc rust sassc sbt sccache scons sed shellcheck snappy
    socat sqlite sshpass strace subversion swig tar terraform texinfo tmux traefik tree tzdata
    unixodbc unzip util-linux valgrind vim virtualenv wget which xcb-proto xxhash xz yaml-cpp
    zeromq zip zlib zsh zstd
    azure-cli cppcheck direnv docker-compose mawk nmap optipng packer phantomjs yasm
"""
_X11_NAMES: Final = """
    fixesproto inputproto kbproto libice libsm libxau libxdmcp libxext libxfixes libxi libxrender
    libxcomposite libxcursor libxdamage libxmu libxrandr libxscrnsaver libxshmfence
    libxt libxtst recordproto renderproto util-macros xextproto xproto xtrans
"""
# The base system of every host provides these.
BASE_SYSTEM_NAMES: Final = frozenset({"glibc", "iana-etc", "linux-headers", "nss-myhostname"})
# These belong to the operating system, so a service uses those that its host has installed.
_HOST_PROGRAMS: Final = """
    docker iproute2 iptables kmod man-db net-tools netcat netcat-openbsd psmisc shadow sudo sysstat
    systemd
"""
HOST_PROGRAM_NAMES: Final = frozenset(_HOST_PROGRAMS.split())
# Each value lists conda-forge packages. The first one gets the version that a plan asks for.
EQUIVALENTS: Final = {
    **{name: name for name in _SAME_NAMES.split()},
    **{name: f"xorg-{name}" for name in _X11_NAMES.split()},
    **dict.fromkeys(BASE_SYSTEM_NAMES - {"glibc"}, ""),
    **dict.fromkeys(HOST_PROGRAM_NAMES, ""),
    **dict.fromkeys(("busybox", "busybox-static"), "bash coreutils gawk grep sed"),
    "rust-nightly": "rust",
    "R": "r-base",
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
    "clang": "clang clangxx",
    # Later versions of CMake and GCC reject code that the versions in `core` accept.
    "cmake": "cmake/3",
    "coreutils-static": "coreutils",
    "corretto": "openjdk/11",
    "cpanminus": "perl-app-cpanminus",
    "curl8": "curl/8",
    "db": "libdb",
    "dotnet-asp-core": "dotnet-aspnetcore/3.1",
    "dotnet-core": "dotnet-aspnetcore/3.1",
    "dotnet-core-sdk": "dotnet-sdk/3.1 dotnet-aspnetcore/3.1",
    "fd": "fd-find",
    "gcc": "gxx/9,10-13",
    "gcc-libs": "libgcc libstdcxx",
    "glibc": "libxcrypt",  # Distributions have moved crypt() out of glibc, but `core` has not.
    "gnupg2": "gnupg/2",
    "helm": "kubernetes-helm",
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
    "libxslt": "libxslt libxml2-devel",
    "libyajl2": "yajl",
    "libyaml": "yaml",
    "llvm": "llvmdev",
    "local-lib": "perl-local-lib",
    "lz4": "lz4-c",
    "minio": "minio-server",
    "mysql": "mysql/5.7",
    # Only the whole of MySQL has mysql_config and the headers in every series.
    "mysql-client": "mysql zlib",
    "nghttp2": "libnghttp2",
    "node": "nodejs/22",
    "openssl": "openssl/1-3",
    "openssl11": "openssl/1.1",
    "postgresql-client": "postgresql",
    "protobuf": "libprotobuf",
    "protobuf-cpp": "libprotobuf",
    "python": "python/3.11",
    # Python.h includes crypt.h in these versions, and the glibc in `core` has that header.
    "python2": "python/2.7 libxcrypt",
    **{f"python3{minor}": f"python/3.{minor} libxcrypt" for minor in "678"},
    "rabbitmq": "rabbitmq-server",
    "redis": "redis-server",
    "ruby": "ruby/3",
    "runit": "coreutils",  # Plans list it for chpst, which habitat_defaults.py adds.
    "tcl": "tk",
    **dict.fromkeys(("tomcat7", "tomcat8"), "coreutils"),  # habitat_defaults.py adds Tomcat.
    "userspace-rcu": "liburcu",
    "vault": "vault/1",
    "wget-static": "wget",
    "xlib": "xorg-libx11",
    "yarn": "yarn/1",
}
# Locks from earlier versions of Stead have these, which lack parts of the originals.
_FORMER_EQUIVALENTS: Final = {
    **{name: name for name in ("clang", "libxslt", "mysql-client")},
    "python2": "python/2.7 libxcrypt",
    **{f"python3{minor}": f"python/3.{minor}" for minor in "678"},
}
# A scaffolding stands for these `core` packages. habitat_defaults.py adds its library.
SCAFFOLDING_TOOLS: Final = {
    "scaffolding-go": ("go", "gcc", "git", "make"),
    "scaffolding-node": ("jq-static", "git", "tar"),
}
REFRESH_VARIABLE: Final = "HAB_REFRESH_CHANNEL"
# Names that contain their version, such as `node18` and `python39`.
VERSIONED_NAMES: Final = {
    r"(?:corretto|openjdk|jdk|jre)(\d+)": r"openjdk/\1",
    r"dotnet-(\d+)-(runtime|sdk)": r"dotnet-\2/\1",
    r"erlang(\d+)": r"erlang/\1",
    r"(ffmpeg|gradle|prometheus|terraform)(\d)": r"\1/\2",
    r"go17": "go/1.17",
    r"go(?:1_)?(1[89]|[2-9]\d)": r"go/1.\1",
    r"node(\d+)": r"nodejs/\1",
    r"postgresql(1\d)(?:-client)?": r"postgresql/\1",
    r"postgresql9(\d)(?:-client)?": r"postgresql/9.\1",
    r"redis([34])": r"redis-server/\1,6",
    r"(python|ruby)(\d)_?(\d+)": r"\1/\2.\3",
}
# The versions of these packages say nothing about those of their equivalents.
UNRELATED_VERSIONS: Final = frozenset(
    {"bundler", "busybox", "busybox-static", "cacerts", "gcc-libs", "glibc", "tomcat7", "tomcat8"}
    | {"runit"}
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
    versions = REFRESH_CHANNELS.get(channel, REFRESH_CHANNELS[DEFAULT_CHANNEL])
    return _find_in_table(dependency, EQUIVALENTS, versions)


def iter_known_equivalents(dependency: Ident) -> Iterator[tuple[CondaDependency, ...]]:
    """Yield the replacements that a lock may have, from any channel and any version of Stead."""
    for table in (EQUIVALENTS, EQUIVALENTS | _FORMER_EQUIVALENTS):
        for versions in (*REFRESH_CHANNELS.values(), {}):
            if (packages := _find_in_table(dependency, table, versions)) is not None:
                yield packages


def _find_in_table(
    dependency: Ident, table: Mapping[str, str], versions: Mapping[str, str]
) -> tuple[CondaDependency, ...] | None:
    text = _look_up(dependency.name, table, versions)
    if text is None or dependency.origin != CORE_ORIGIN:
        return None
    packages = [CondaDependency.parse(word) for word in text.split()]
    version = re.match(r"\d+(?:\.\d+)*", dependency.version or "")
    if packages and version and dependency.name not in UNRELATED_VERSIONS:
        length = 1 if packages[0].name in ONE_NUMBER_SERIES else 2
        series = ".".join(version[0].split(".")[:length])
        packages[0] = replace(packages[0], version=",".join(dict.fromkeys((version[0], series))))
    return tuple(packages)


def _look_up(name: str, table: Mapping[str, str], versions: Mapping[str, str]) -> str | None:
    if tools := SCAFFOLDING_TOOLS.get(name):
        return " ".join(str(_look_up(tool, table, versions)) for tool in tools)
    if series := versions.get(name):
        first, *others = table[name].split()
        # Another package shares the version if it is a versioned part of the same software.
        others = [re.sub(r"/.*", f"/{series}", word) for word in others]
        return " ".join((f"{first.partition('/')[0]}/{series}", *others))
    if name in table:
        return table[name]
    for pattern, replacement in VERSIONED_NAMES.items():
        if match := re.fullmatch(pattern, name):
            return match.expand(replacement)
    return None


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
