#!/bin/sh
# Check that two logins can replace each other, and that no change of accounts restarts the server.
set -eu
cd "$STEAD_ROOT/svc/postgresql"

ask() { PGPASSWORD=$2 psql -XAtq -h 127.0.0.1 -p "$CFG_PORT" -U "$1" -d books -c "$3" || echo refused; }
expect() {
  [ "$2" = "$3" ] && return
  echo "$1: expected $3, found $2"
  exit 1
}
apply() { stead config apply postgresql.default "$@"; }

first=$(cat PID)
apply accounts.books.password=one accounts.books.disabled=false accounts.a_books.role=books
expect "a login without a password" "$(ask a_books '' 'SELECT 1')" refused
apply accounts.a_books.password=two accounts.books.disabled=true
expect "the retired login" "$(ask books one 'SELECT 1')" refused
expect "the owner of a new table" "$(ask a_books two "CREATE TABLE IF NOT EXISTS titles ();
  SELECT tableowner FROM pg_tables WHERE tablename = 'titles'")" books
expect "databases of the second login" "$(ask a_books two "SELECT count(*) FROM pg_database WHERE datname = 'a_books'")" 0

apply accounts.books.password=three accounts.books.disabled=false accounts.other.password=four accounts.a_books.role=other
expect "the first login" "$(ask books three 'SELECT count(*) FROM titles')" 0
expect "a former role" "$(ask a_books two 'SET ROLE books')" refused
expect "the process" "$(cat PID)" "$first"
