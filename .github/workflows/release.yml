# Build signed host bundles for both architectures, and attach them to a draft release. Run this
# workflow on a version tag. CONTRIBUTING.md describes the secrets.
name: Release

on:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    environment: release
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' pyproject.toml)
          if [ "$GITHUB_REF" != "refs/tags/v$version" ]; then
            echo "::error::This workflow must run on the tag v$version, not on $GITHUB_REF."
            exit 1
          fi
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - run: make .venv/.ready
      - name: Import the keys
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
          ORIGIN_KEY: ${{ secrets.ORIGIN_KEY }}
          STEAD_KEYS: ${{ runner.temp }}/keys
        run: |
          umask 077
          printf '%s\n' "${SIGNING_KEY:?is not a secret of the release environment}" >"$RUNNER_TEMP/signing-key"
          printf '%s\n' "${ORIGIN_KEY:?is not a secret of the release environment}" | .venv/bin/stead origin key import
      - run: make release
        env:
          ARCHITECTURES: x86_64 aarch64
          SIGNING_KEY: ${{ runner.temp }}/signing-key
          STEAD_KEYS: ${{ runner.temp }}/keys
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: |
            dist
            !dist/by-digest

  install:
    needs: build
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container: amazonlinux:2023 # It has the oldest supported glibc, 2.34.
    steps:
      - run: dnf install -y -q findutils gzip openssh shadow-utils tar util-linux
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      # The script verifies the signature and runs the installed program.
      - run: sh dist/install.sh

  publish:
    needs: install
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Stead $GITHUB_REF_NAME" dist/*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
