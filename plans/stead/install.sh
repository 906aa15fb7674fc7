#!/bin/sh
# Install a Stead release from a directory or URL, for the current user or, as root, system-wide:
#
#     sh /media/stick/install.sh
#     curl -fsSL https://example.org/stead/install.sh | sh -s https://example.org/stead
#
# The first release's signing key is remembered and required for later releases. Set STEAD_SIGNER to
# the key that you expect.
set -eu

fail() {
  echo "error: $1" >&2
  echo "  next: $2" >&2
  exit "$3"
}

has() { command -v "$1" >/dev/null; }

fetch() {
  case $source in
    http://* | https://*) if has curl; then curl -fsSL -o "$work/$1" "$source/$1"; else wget -q -O "$work/$1" "$source/$1"; fi ;;
    *) cp "$source/$1" "$work/$1" ;;
  esac || fail "$source/$1: cannot be read" "run sh install.sh with the directory or URL that has the output of make release" 7
}

digest() { if has sha256sum; then sha256sum <"$1"; else shasum -a 256 <"$1"; fi | cut -d ' ' -f 1; }

fetch_release() {
  has ssh-keygen || fail "ssh-keygen: is not installed, but is needed to verify the signature" "install the OpenSSH client" 5
  signer=${STEAD_SIGNER:-$(cat "$home/signer" 2>/dev/null || echo "@signer@")}
  fetch SHA256SUMS
  fetch SHA256SUMS.sig
  echo "stead $signer" >"$work/allowed"
  ssh-keygen -q -Y verify -n stead-release -I stead -f "$work/allowed" -s "$work/SHA256SUMS.sig" <"$work/SHA256SUMS" 2>/dev/null ||
    fail "$source/SHA256SUMS: is not signed by $signer" "if the publisher has a new key, set STEAD_SIGNER to that key" 4
  rm "$work/allowed"
  while read -r sum name; do
    fetch "$name" </dev/null
    [ "$(digest "$work/$name")" = "$sum" ] || fail "$source/$name: does not match the signed checksum" "copy the release again" 4
  done <"$work/SHA256SUMS"
}

# Keep earlier releases, because a supervisor or command may still be running from them.
install_archive() {
  machine=$(uname -m)
  set -- "$work"/stead-*-"$machine"-linux.tar.gz
  [ -e "$1" ] || fail "the release has no archive for $machine" "build one with: make release ARCHITECTURES=$machine" 5
  place=$home/programs/$(digest "$1" | cut -c 1-12)
  if [ ! -d "$place" ]; then
    mkdir -p "$work/unpacked" "$home/programs"
    tar -xzf "$1" -C "$work/unpacked" --no-same-owner hab/pkgs/stead/stead
    mv "$work/unpacked"/hab/pkgs/stead/stead/*/* "$place"
    rm -rf "$work/unpacked"
  fi
  "$place/bin/stead" --version >/dev/null
  mkdir -p "$bin"
  ln -sf "$place/bin/stead" "$bin/stead"
}

install_wheel() {
  if has uv; then
    UV_TOOL_BIN_DIR=$bin uv tool install --quiet --reinstall --python 3.15 "$work"/stead-*.whl
  elif has pipx; then
    PIPX_BIN_DIR=$bin pipx install --force "$work"/stead-*.whl
  else
    fail "$(uname -s): installing Stead on this system requires uv or pipx" "brew install uv" 5
  fi
}

main() {
  source=${1:-$(dirname "$0")}
  source=${source%/}
  umask 022
  if [ "$(id -u)" = 0 ]; then top=/usr/local share=/usr/local/share; else top=$HOME/.local share=${XDG_DATA_HOME:-$HOME/.local/share}; fi
  bin=${PREFIX:-$top}/bin home=${PREFIX:+$PREFIX/share}
  home=${home:-$share}/stead
  mkdir -p "$home"
  work=$(mktemp -d "$home/.install.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  fetch_release
  if [ "$(uname -s)" = Linux ]; then install_archive; else install_wheel; fi </dev/null
  echo "$signer" >"$home/signer"
  chmod 755 "$work"
  rm -rf "$home/release"
  mv "$work" "$home/release" # `stead up` sends its archives to hosts
  echo "$("$bin/stead" --version) is installed as $bin/stead, signed by $(ssh-keygen -l -f "$home/signer" | cut -d ' ' -f 2)"
  case :$PATH: in *:"$bin":*) ;; *) echo "next: export PATH=\"$bin:\$PATH\"" ;; esac
}

main "$@"
