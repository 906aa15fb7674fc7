"""Map conda-forge's packages to the names under which vulnerability databases list them.

conda-forge publishes no advisories, but its versions are those of the upstream projects.
"""

from __future__ import annotations

import re
from typing import Final

# Each line starts with the name of a project, which is Bitnami's if Bitnami lists the project. It
# continues with further conda-forge packages, and with the project's VENDOR:PRODUCT pairs in NVD.
_PROJECTS: Final = """
    bash gnu:bash
    brotli brotli-bin libbrotlicommon libbrotlidec libbrotlienc google:brotli
    bzip2 bzip:bzip2
    c-ares c-ares:c-ares c-ares_project:c-ares
    curl libcurl haxx:curl haxx:libcurl
    cyrus-sasl cyrusimap:cyrus-sasl
    etcd etcd:etcd etcd-io:etcd
    expat libexpat libexpat_project:libexpat
    ffmpeg ffmpeg:ffmpeg
    freetype libfreetype libfreetype6 freetype:freetype
    git git-scm:git git:git git_project:git
    glib libglib gnome:glib
    gnutls gnu:gnutls
    haproxy haproxy:haproxy
    icu icu-project:international_components_for_unicode
    icu unicode:international_components_for_unicode
    java openjdk
    krb5 mit:kerberos_5
    libarchive libarchive:libarchive
    libevent libevent_project:libevent
    libffi libffi_project:libffi
    libjpeg-turbo libjpeg-turbo:libjpeg-turbo
    libpng libpng:libpng pnggroup:libpng
    libssh2 libssh2:libssh2
    libtiff libtiff:libtiff
    libuv libuv:libuv libuv_project:libuv
    libwebp libwebp-base webmproject:libwebp google:libwebp
    libxml2 libxml2-16 libxml2-devel xmlsoft:libxml2 gnome:libxml2
    libxslt xmlsoft:libxslt gnome:libxslt
    lz4 lz4-c lz4_project:lz4
    memcached memcached:memcached
    ncurses gnu:ncurses invisible-island:ncurses
    nghttp2 libnghttp2 nghttp2:nghttp2
    nginx f5:nginx f5:nginx_open_source nginx:nginx
    node nodejs nodejs:node.js nodejs:node
    openldap openldap:openldap
    openssh openbsd:openssh
    openssl libopenssl openssl:openssl
    pcre2 pcre:pcre2 pcre2project:pcre2
    perl perl:perl
    php php:php php_group:php
    postgresql libpq postgresql:postgresql
    python cpython libpython python:python python:cpython python_software_foundation:cpython
    rabbitmq rabbitmq-server
    readline gnu:readline
    redis redis-server redis:redis redislabs:redis
    ruby ruby-lang:ruby
    sqlite libsqlite sqlite:sqlite
    util-linux libuuid kernel:util-linux util-linux_project:util-linux
    xz liblzma liblzma-devel xz-tools xz-gpl-tools tukaani:xz tukaani-project:xz
    zlib libzlib zlib:zlib
    zstd facebook:zstandard
"""
_ROWS: Final = [line.split() for line in _PROJECTS.strip().splitlines()]
PROJECT_BY_PACKAGE: Final = {word: row[0] for row in _ROWS for word in row if ":" not in word}
PROJECT_BY_PRODUCT: Final = {word: row[0] for row in _ROWS for word in row if ":" in word}
# Matches the build strings of Python packages: pyhd8ed1ab_0, py_0, py312h1234567_0, cpu_py312_0.
PYTHON_BUILD: Final = re.compile(r"(?<![a-z])py[\dh_]")
PYPI_NAMES: Final = {
    "brotli-python": "brotli",
    "dask-core": "dask",
    "docker-py": "docker",
    "matplotlib-base": "matplotlib",
    "msgpack-python": "msgpack",
    "py-opencv": "opencv-python",
    "pyarrow-core": "pyarrow",
    "pytables": "tables",
    "python-duckdb": "duckdb",
    "pytorch": "torch",
    "ray-core": "ray",
    "redis-py": "redis",
    "tensorflow-base": "tensorflow",
}


def identify_conda_package(name: str, build: str) -> tuple[str, str]:
    """Return the package URL type and the name of the software in a conda-forge package."""
    # Some bindings, such as lz4, have the name of their library. cpython is the interpreter.
    if PYTHON_BUILD.search(build) and name != "cpython":
        return "pypi", PYPI_NAMES.get(name, name)
    if name in PROJECT_BY_PACKAGE:
        return "bitnami", PROJECT_BY_PACKAGE[name]
    return "conda", name
