#!/bin/sh
# Check that clients can verify the uploaded certificate, and that a renewal needs no restart.
set -eu
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

upload() {
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db.test -keyout key.pem -out trusted.pem 2>/dev/null
  cat trusted.pem key.pem >server.pem
  stead file upload postgresql.default server.pem
}
verify() {
  for _ in $(seq 100); do
    psql -XAt "host=db.test hostaddr=127.0.0.1 port=$CFG_PORT user=secure password=one sslmode=verify-full sslrootcert=trusted.pem" \
      -c 'SELECT pg_postmaster_start_time()' && return
    sleep 0.2
  done
  return 1
}

upload
printf '%s\n' 'tls.certificate = "server.pem"' 'accounts.secure.password = "one"' | stead config apply postgresql.default
before=$(verify)
upload
[ "$(verify)" = "$before" ]

cp trusted.pem server.pem
if stead file upload postgresql.default server.pem; then
  echo "a certificate without its key was accepted"
  exit 1
fi
if echo 'tls.certificate = "missing.pem"' | stead config apply postgresql.default; then
  echo "a missing certificate was accepted"
  exit 1
fi
verify
