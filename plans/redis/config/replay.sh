# Usage, in the data directory: sh replay.sh WORK
#
# Write WORK/dump.rdb with the contents of the append-only file. A temporary server loads a copy of
# that file, so the data directory stays as it is. Backups and the post-stop hook run this script.
set -eu
rm -rf "$1"
mkdir -m 700 "$1"
cp -R appendonly* "$1"
cd "$1"
# Redis exits as soon as it has saved. It responds to PING with an error while it is loading.
(
  while kill -0 $$ 2>/dev/null; do
    if [ "$(redis-cli -s replay.sock ping 2>/dev/null)" = PONG ]; then
      redis-cli -s replay.sock shutdown save || true
      [ -e dump.rdb ] || kill -KILL $$
      exit
    fi
    sleep 0.1
  done
) &
exec redis-server --port 0 --unixsocket replay.sock --appendonly yes --save '' --loglevel warning
