# Move the Python packages from .packages into a virtual environment in the package.
#
# `python3 -m venv` would record absolute paths, which tie a package to one root directory. Here, a
# launcher takes the place of the link to the interpreter. A plan that uses the host's Python gets
# no launcher, and finds the packages through PYTHONPATH.
venv=$out/venv
series=python3
mkdir -p "$venv" .packages/bin
mv .packages/bin "$venv/bin"
# pip's shebangs name the build's interpreter. They span three lines if its path is long.
{ grep -rlIZ python "$venv/bin" || true; } | xargs -0r sed -zEi \
  '1s@^#!(/bin/sh\n.{3}exec[^\n]*\n. .{3}|[^\n]*python[^\n]*)@#!/usr/bin/env python3@'

if runtime=$(pkg_path_for conda:python 2>/dev/null); then
  series=$(basename "$(readlink -f "$runtime/bin/python3")")
  echo 'include-system-site-packages = true' >"$venv/pyvenv.cfg"  # for libraries in deps
  cat >"$venv/bin/python3" <<END
#!/bin/bash
self=\$(readlink -f "\$0")
exec -a "\$self" "\${self%/*}/$(realpath -ms --relative-to="$prefix/venv/bin" "$runtime/bin/python3")" "\$@"
END
  chmod +x "$venv/bin/python3"
  ln -s python3 "$venv/bin/python"
  ln -s python3 "$venv/bin/$series"
fi

site_packages=$venv/lib/$series/site-packages
mkdir -p "$venv/lib/$series"
mv .packages "$site_packages"
for directory in etc share; do  # Packages look for their data files in sys.prefix.
  [ ! -d "$site_packages/$directory" ] || ln -s "lib/$series/site-packages/$directory" "$venv/"
done

# requests trusts certifi's list by default. Replace that default with the host's certificate
# authorities, as distributions do. REQUESTS_CA_BUNDLE would also override an application's choice.
if [ -f "$site_packages/certifi/core.py" ]; then
  rm -f "$site_packages"/certifi/__pycache__/core.*
  cat "$site_packages/certifi/core.py" - >"$site_packages/certifi/core.new" <<'END'


# Added by Stead's venv.sh.
_find_packaged_bundle = where


def where():
    import os

    bundle = os.environ.get("SSL_CERT_FILE", "")
    return bundle if os.path.isfile(bundle) else _find_packaged_bundle()
END
  mv "$site_packages"/certifi/core.{new,py}
fi
