#!/bin/sh
# The options of BusyBox's chpst with which hooks leave root: chpst [-P] [-U USER] [-u USER] PROGRAM

account=''
while getopts 'PU:u:' option; do
  case $option in
    u) account=$OPTARG ;;
    U)
      uid=$(id -u "${OPTARG%%:*}") || exit 111
      set_ids="UID=$uid GID=$(id -g "${OPTARG%%:*}")"
      ;;
    P) ;; # The supervisor has already created a process group.
    *)
      echo "chpst: the replacement of core/busybox has only the options -u, -U and -P" >&2
      exit 100
      ;;
  esac
done
shift $((OPTIND - 1))

# shellcheck disable=SC2086
set -- env ${set_ids:-} "$@"
if [ -n "$account" ] && [ "$(id -u)" = 0 ]; then
  chroot=$(PATH=${0%/*}:$PATH:/usr/sbin command -v chroot) || exit 111
  exec "$chroot" --skip-chdir --userspec="$account" / "$@"
fi
exec "$@"
