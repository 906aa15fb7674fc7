"""Identify missing headers or libraries in a build log and suggest Debian packages."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

# Captures the missing name in errors such as "fatal error: ffi.h: No such file",
# "Package 'cairo' not found" and "pg_config executable not found".
MISSING_FILE_ERROR: Final = re.compile(
    r"fatal error: ['\"]?([\w./+-]+\.h(?:pp|h)?)\b.*(?:No such file|not found)|Package "
    r"'?([\w.+-]+)'?(?:, required by '[^']*',)? (?:was )?not found|No package '([\w.+-]+)' "
    r"found|pkg-config --exists ([\w.+-]+)|Specify "
    r"([A-Z]+)_CFLAGS|\b(pg_config|mysql_config|xslt-config|curl-config)\b.*not found"
)
# Maps the prefix of a header or pkg-config name to the Debian and conda-forge packages that
# provide it.
PACKAGES: Final = {
    r"mysql|mariadb|libmariadb": ("libmariadb-dev pkg-config", "mariadb-connector-c"),
    r"pg_config|libpq|postgres": ("libpq-dev", "libpq"),
    r"Python\.h": ("python3-dev", "python"),
    r"ffi|libffi": ("libffi-dev", "libffi"),
    r"openssl|libssl|libcrypto": ("libssl-dev pkg-config", "openssl"),
    r"libxml|libxslt|xslt": ("libxml2-dev libxslt1-dev", "libxml2-devel libxslt"),
    r"ldap|lber": ("libldap2-dev libsasl2-dev", "openldap"),
    r"sasl": ("libsasl2-dev", "cyrus-sasl"),
    r"curl|libcurl": ("libcurl4-openssl-dev", "libcurl"),
    r"jpeglib|libjpeg": ("libjpeg-dev", "libjpeg-turbo"),
    r"zlib": ("zlib1g-dev", "zlib"),
    r"cairo|pango|pixman": ("libcairo2-dev libpango1.0-dev", "cairo pango"),
    r"vips": ("libvips-dev", "libvips"),
    r"sqlite3": ("libsqlite3-dev", "libsqlite"),
    r"yaml|libyaml": ("libyaml-dev", "yaml"),
    r"gssapi|krb5": ("libkrb5-dev", "krb5"),
    r"sql\.h|sqlext|odbc": ("unixodbc-dev", "unixodbc"),
    r"magic": ("libmagic-dev", "libmagic"),
    r"libudev": ("libudev-dev pkg-config", "libudev"),
}


def diagnose_missing_library(
    lines: Iterable[str], *, has_conda_compiler: bool = False
) -> tuple[str, str] | None:
    """Return a cause and a suggested fix if the log reports a missing header or library."""
    match = next(filter(None, map(MISSING_FILE_ERROR.search, lines)), None)
    if match is None:
        return None
    missing_name = next(filter(None, match.groups()))  # Only one alternative has matched.
    packages, conda_names = next(
        (
            packages
            for names, packages in PACKAGES.items()
            if re.match(names, missing_name, re.IGNORECASE)
        ),
        ("", ""),
    )
    if has_conda_compiler:  # That compiler does not search this machine's directories.
        dependencies = " and ".join(f"conda:{name}" for name in conda_names.split())
        return (
            f"compiles a module that requires {missing_name}, which no dependency provides",
            f"add {dependencies or 'the conda-forge package that has it'} to the plan's deps",
        )
    advice = (
        f"on Debian and Ubuntu: apt-get install {packages}"
        if packages
        else f"install the development package that provides {missing_name}"
    )
    return (
        f"compiles a module that requires {missing_name}, which is not installed on this host",
        advice,
    )
