# Build the Python project, so that its hooks run. As in an editable installation, .packages gets
# its metadata and scripts, and generated files are placed next to its source files.
had_build_dir=$([ ! -e build ] || echo yes)
if python3 -mpip wheel --no-deps --wheel-dir "$TMPDIR/wheel" .; then
  python3 -mpip install --no-deps --no-index --no-compile --target "$TMPDIR/project" "$TMPDIR"/wheel/*
  rm -f "$TMPDIR"/project/*.dist-info/{RECORD,direct_url.json}  # These have build paths.
  mkdir -p .packages
  for path in "$TMPDIR"/project/*; do
    target=.packages
    for directory in . src; do
      if [ "${path##*/}" != bin ] && [ -e "$directory/${path##*/}" ]; then target=$directory; fi
    done
    tar -cC "$TMPDIR/project" "${path##*/}" | tar -xC "$target" --skip-old-files --no-same-owner
  done
else  # Many applications declare a build system that they never use.
  echo 'stead: warning: pip cannot build the project, so its scripts and generated files are missing'
fi
[ -n "$had_build_dir" ] || rm -rf build
