"""Plans that ship with Stead, for runtimes such as Node.js and services such as databases.

An application's plan lists one in `deps` as `included/NAME` or `included/NAME/VERSION`. The first
build that needs the package builds it and signs it with the application's origin key. Later builds
and other applications reuse it. `stead pkg build NAME` builds an included plan on its own.

To add a plan, create `plans/NAME/plan.toml` along with the usual plan files. To take its program
from conda-forge, write `version = "%version%"` and `deps = ["conda:NAME/%version%"]`. If the
version depends on the build host or on Debian's index, add an entry to `PROGRAMS` in `versions.py`
instead of the dependency. Omitted checksums are computed from the files that the index lists.
"""
