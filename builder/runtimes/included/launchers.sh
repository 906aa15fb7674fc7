# add_launchers DIRECTORY PROGRAM...
#
# Write scripts into $out/DIRECTORY that start the programs of a dependency, given by their paths.
# A symlink to another package would have to be absolute, which ties the package to one root.
add_launchers() {
  local directory=$1 program
  shift
  mkdir -p "$out/$directory"
  for program; do
    cat >"$out/$directory/${program##*/}" <<END
#!/bin/sh
self=\$0
[ ! -L "\$self" ] || self=\$(readlink -f "\$self")
exec "\${self%/*}/$(realpath -ms --relative-to="$prefix/$directory" "$program")" "\$@"
END
    chmod +x "$out/$directory/${program##*/}"
  done
}
