# Show the plan on a pull request, and apply the fleet file when it is merged.
# docs/guides/ci.md in Stead's repository explains the setup.
name: fleet

on:
  # Never use pull_request_target here, because it gives the SSH key to the code of forks.
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

# Runs for the same branch wait for each other, and a running apply is never cancelled.
concurrency: fleet-${{ github.ref }}

env:
  RELEASE_URL: https://example.org/stead  # Replace this with the URL of your Stead release.
  STEAD_DEPLOYER: ci

jobs:
  fleet:
    # GitHub gives no secrets to a pull request from a fork, so the job could only fail there.
    if: github.event_name == 'push' || github.event.pull_request.head.repo.full_name == github.repository
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0  # Stead checks that the history contains the commit that the fleet runs.
          persist-credentials: false

      - name: Install Stead
        run: |
          curl -fsSL "$RELEASE_URL/install.sh" -o "$RUNNER_TEMP/install.sh"
          sh "$RUNNER_TEMP/install.sh" "$RELEASE_URL"
          echo "$HOME/.local/bin" >> "$GITHUB_PATH"

      - name: Install the build sandbox
        if: github.event_name == 'push'
        run: |
          sudo apt-get update -qq
          sudo apt-get install -y -qq bubblewrap
          # Ubuntu's kernel otherwise denies the sandbox to unprivileged users.
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0

      - name: Set up SSH
        env:
          DEPLOY_SSH_KEY: ${{ secrets.DEPLOY_SSH_KEY }}
          DEPLOY_KNOWN_HOSTS: ${{ secrets.DEPLOY_KNOWN_HOSTS }}
        run: |
          install -d -m 700 ~/.ssh
          (umask 077 && printf '%s\n' "$DEPLOY_SSH_KEY" > ~/.ssh/id_ed25519)
          printf '%s\n' "$DEPLOY_KNOWN_HOSTS" >> ~/.ssh/known_hosts

      - name: Show the plan
        if: github.event_name == 'pull_request'
        run: |
          code=0
          stead apply --dry-run > "$RUNNER_TEMP/plan.txt" 2>&1 || code=$?
          cat "$RUNNER_TEMP/plan.txt"
          sed 's/^/    /' "$RUNNER_TEMP/plan.txt" >> "$GITHUB_STEP_SUMMARY"
          # Exit code 12 only means that the fleet differs from the file.
          [ "$code" -eq 12 ] || exit "$code"

      # Without --yes, a removal, an upgrade of Stead or an outdated commit fails the job.
      - name: Apply
        if: github.event_name == 'push'
        run: stead apply
