"""List the release series that Habitat's `core` packages have in each refresh channel.

A package is absent if conda-forge's newest version has the original's major version, if its name
contains its version, or if its version is only a counter or a date.
"""

from __future__ import annotations

from typing import Final

# The series in habitat-sh/core-plans of programs whose options, configuration or data change
# between major versions. Their replacements ask for the same series.
STABLE_SERIES: Final = {
    "ansible": "2",
    "aws-cli": "1",
    "caddy": "1",
    "clang": "7",
    "consul": "1",
    "docker-compose": "1",
    "erlang": "23",
    "etcd": "3",
    "ffmpeg": "4",
    "fish": "2",
    "gdal": "2",
    "ghc": "8",
    "gnupg": "1",
    "gradle": "5",
    "guile": "2",
    "llvm": "7",
    "lua": "5",
    "maven": "3",
    "mongo-tools": "3",
    "mongodb": "3",
    "mosquitto": "1",
    "mysql-client": "5.7",
    "node": "14",
    "ocaml": "4",
    "php": "7",
    "postgresql": "9.6",
    "proj": "4",
    "prometheus": "2",
    **dict.fromkeys(("protobuf", "protobuf-cpp"), "3"),
    "rabbitmq": "3",
    "redis": "4",
    "sbt": "1",
    "scons": "2",
    "swig": "3",
    "terraform": "0",
    "traefik": "1",
}
# What to try if that series is missing or conflicts, before any newer version.
NEXT_SERIES: Final = {"mysql-client": "8", "node": "22", "redis": "6"}
# The replacements of these packages get the newest version, and the build names the original's.
# An old library would hold back every package that links to it, and the programs are compatible.
UNPINNED_SERIES: Final = {
    "bats": "0",
    "ccache": "3",
    "coreutils": "8",
    "gdb": "8",
    "graphviz": "2",
    "harfbuzz": "1",
    "icu": "57",
    "inetutils": "1",
    "jemalloc": "4",
    "libassuan": "2",
    "libjpeg-turbo": "1",
    "libnsl": "1",
    "libunistring": "0",
    "libwebp": "0",
    "mercurial": "3",
    "meson": "0",
    "openssh": "7",
    "openssl": "1",
    **dict.fromkeys(("libpq", "postgresql-client"), "9"),
    "procps-ng": "3",
    "virtualenv": "15",
}
BASE_2025_SERIES: Final = {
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


def _build_requirement(name: str, series: str) -> str:
    return ",".join(filter(None, (series, NEXT_SERIES.get(name), f"{series}+")))


DEFAULT_CHANNEL: Final = "stable"
# Maps each channel to the versions that the replacements ask for.
REFRESH_CHANNELS: Final = {
    DEFAULT_CHANNEL: {
        name: _build_requirement(name, series) for name, series in STABLE_SERIES.items()
    },
    "base": BASE_2025_SERIES,
    "base-2025": BASE_2025_SERIES,
}
