#!/bin/sh
# Start conda-forge's nginx with the defaults of core/nginx: workers run as hab, logs go to the
# service's output, and temporary files stay in the service's directory.
#
# conda-forge compiles these paths relative to the prefix (-p), so each service gets its own prefix.

program=$(readlink -f "$0")
package=${program%/*/*}
nginx=$package/libexec/nginx
services=${package%/pkgs/*}/svc
config='' prefix='' globals=''
while getopts ':hvVtTqs:p:e:c:g:' option; do
  case $option in
    c) config=$OPTARG ;;
    p) prefix=$OPTARG ;;
    g) globals=$OPTARG ;;
    h | v | V | '?' | :) exec "$nginx" "$@" ;;
    *) ;;
  esac
done

# Print the directory of the service to which a path belongs.
find_service() {
  for base in "$services" /hab/svc; do
    case $1 in "$base"/?*)
      name=${1#"$base"/}
      printf '%s\n' "$base/${name%%/*}"
      return 0
      ;;
    esac
  done
  return 1
}

service=$(find_service "$config" || find_service "$PWD")
if [ -z "$config" ]; then
  config=${service:-$services/nginx}/config/nginx.conf
elif [ -z "$prefix" ] && [ "${config#/}" = "$config" ]; then
  # A package that is built outside /hab names its configuration relative to the service.
  if [ -e "$config" ]; then config=$PWD/$config; else config=$package/$config; fi
fi
if [ -z "$prefix" ] && [ -n "$service" ]; then
  prefix=$service/var/.nginx
elif [ -z "$prefix" ]; then
  prefix=${XDG_CACHE_HOME:-$HOME/.cache}/nginx
fi

(
  umask 022 # The workers must reach their temporary directories.
  mkdir -p "$prefix/var/log/nginx" "$prefix/var/run/nginx" "$prefix/var/tmp/nginx" "$prefix/logs"
) || exit
ln -sfn /dev/stdout "$prefix/var/log/nginx/access.log"
for name in html modules; do
  if [ -L "$prefix/$name" ] || [ ! -e "$prefix/$name" ]; then
    ln -sfn "$package/$name" "$prefix/$name"
  fi
done

# Succeed if every user may enter a directory and all of its parents.
is_reachable() {
  [ -z "$1" ] || { [ -n "$(find -H "$1" -prune -perm -o+x)" ] && is_reachable "${1%/*}"; }
}

# nginx changes its user only as root.
if [ "$(id -u)" = 0 ]; then
  if id hab >/dev/null 2>&1 && is_reachable "$service"; then
    group=$(id -gn hab)
    with_user="user hab $group; $globals"
    # Habitat gives these directories to the group hab, also for a service that runs as root.
    for name in ${service:+data files static var}; do
      find "$service/$name" -prune -type d -group 0 -exec chgrp "$group" {} + 2>/dev/null
    done
  else
    with_user="user root; $globals"
  fi
  # The test fails if the configuration has its own `user` directive.
  if "$nginx" -t -q -e /dev/null -p "$prefix" -c "$config" -g "$with_user" >/dev/null 2>&1; then
    case $with_user in
      'user root;'*) echo "nginx: workers run as root: the user hab is missing or has no access" >&2 ;;
    esac
    globals=$with_user
  fi
fi

# The last occurrence of an option counts.
exec "$nginx" -e stderr "$@" -p "$prefix" -c "$config" ${globals:+-g "$globals"}
