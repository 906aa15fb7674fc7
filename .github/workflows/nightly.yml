# Run every test suite and the soak test each night, with a new seed. Each gets its own machine.
# Also check the pinned dependencies for known vulnerabilities.
name: Nightly

on:
  schedule:
    - cron: "41 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - id: list
        run: |
          python3 - >>"$GITHUB_OUTPUT" <<'END'
          import json
          from tests.suites import SUITES
          print(f"suites={json.dumps([*SUITES, 'soak'])}")
          END

  suite:
    needs: list
    runs-on: ubuntu-24.04
    # Test hosts are built from Debian's packages, and need namespaces, cgroups and overlay mounts.
    # An overlay's layers cannot be on the container's own overlay, so they are kept in volumes.
    container:
      image: python:3.15-bookworm
      options: --privileged --init --cgroupns=host --shm-size=2g --volume /tmp --volume /cache
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    env:
      XDG_CACHE_HOME: /cache
      STEAD_TEST_SEED_MULTIPLIER: 10
      PYTEST_ADDOPTS: --hypothesis-profile=long --hypothesis-seed=${{ github.run_number }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The compatibility tests run earlier releases from the history.
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - run: git config --system --add safe.directory '*'
      - run: .ci/install
      - run: apt-get install -y -qq autoconf automake cmake default-jdk-headless maven ruby
      - if: matrix.suite == 'machines'
        run: apt-get install -y -qq --no-install-recommends qemu-system-x86 qemu-system-arm qemu-utils
      # Ubuntu's kernel otherwise denies the build sandbox to unprivileged users.
      - run: sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - if: matrix.suite != 'soak'
        run: make test-${{ matrix.suite }} SEED=${{ github.run_number }}
      - if: matrix.suite == 'soak'
        run: |
          make soak SEED=${{ github.run_number }}
          make soak OPTIONS=--planted
      - if: matrix.suite == 'plans'
        run: make plans

  # Everything that Stead depends on must be obtainable for both architectures, without a cache.
  obtainable:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-latest]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - run: make release ARCHITECTURES='x86_64 aarch64' COMPRESSION=fast
      - if: ${{ !cancelled() && matrix.runner == 'ubuntu-24.04' }}
        run: .venv/bin/python -m tests.support.obtainable

  # The runner deploys to itself, with its own Docker and AppArmor, Docker Hub and conda-forge.
  self-test:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - run: pipx install --python python3.15 .
      - name: Create an SSH login
        run: |
          sudo apt-get update -qq
          sudo apt-get install -y -qq openssh-server
          sudo systemctl start ssh
          sudo useradd --home-dir /home/deploy --password '*' deploy
          echo 'deploy ALL=(ALL) NOPASSWD: ALL' | sudo tee /etc/sudoers.d/deploy
          install -d -m 700 ~/.ssh
          ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
          sudo install -d -o deploy -m 700 /home/deploy /home/deploy/.ssh
          sudo install -o deploy -m 600 ~/.ssh/id_ed25519.pub /home/deploy/.ssh/authorized_keys
          ssh-keyscan localhost >>~/.ssh/known_hosts
      - run: examples/self-test deploy@localhost
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: self-test-${{ matrix.runner }}
          path: self-test-*.txt

  go-vulnerabilities:
    runs-on: ubuntu-24.04
    container: golang:1.27-bookworm
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        include:
          - { module: web-server/server, arguments: . }
          - { module: private-network/tunnel, arguments: . }
          - module: backup/restic
            arguments: -tags disable_grpc_modules github.com/restic/restic/cmd/restic
    env:
      CGO_ENABLED: "0"
      GOFLAGS: -buildvcs=false
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # The standard library is checked in the version that compiles the host bundle.
      - run: |
          GOTOOLCHAIN=$(grep -m 1 -oE 'go1\.[0-9]+\.[0-9]+' stead/bundle/tools.toml)
          export GOTOOLCHAIN
          cd builder/runtimes/included/plans/${{ matrix.module }}
          go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ${{ matrix.arguments }}

  python-vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      # Lock files can pin different versions of a package, so each is checked separately.
      - run: |
          status=0
          for lock in requirements/*.lock; do
            echo "$lock"
            pipx run --python python3.15 pip-audit==2.10.1 --strict --disable-pip --require-hashes -r "$lock" || status=1
          done
          exit "$status"

  plan-vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - run: make .venv/.ready
      - run: |
          curl --fail --silent --show-error --create-dirs --output 'advisories/#1.zip' \
            'https://osv-vulnerabilities.storage.googleapis.com/{Bitnami,Go,npm,PyPI}/all.zip'
          .venv/bin/python -m tests.support.shipped_advisories advisories
