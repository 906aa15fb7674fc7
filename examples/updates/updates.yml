# A GitHub Actions workflow that proposes newer builds of third-party software each day.
# It deploys nothing. Copy it to .github/workflows/ in the repository with your plans.
#
# Set the repository variable STEAD_SOURCE to the Git URL or the wheel URL of your version of Stead,
# and allow Actions to create pull requests. These pull requests do not start other workflows, so
# run your tests on them manually.
name: Updates

on:
  schedule:
    - cron: "17 5 * * *"
  workflow_dispatch:

permissions:
  contents: write
  pull-requests: write

concurrency: updates

jobs:
  update:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    defaults:
      run:
        shell: bash # This enables pipefail.
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - name: Install Stead
        env:
          SOURCE: ${{ vars.STEAD_SOURCE }}
        run: |
          pipx install --python python3.15 "$SOURCE"
          echo "STEAD_ROOT=$RUNNER_TEMP/stead" >>"$GITHUB_ENV"
      - name: Update the locks
        run: stead plan pin --all | tee "$RUNNER_TEMP/report"
      - name: Propose the changes
        if: ${{ !cancelled() }} # One broken plan must not delay the fixes for the others.
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          if git diff --quiet; then exit 0; fi
          git switch -c stead-updates
          git -c user.name=Stead -c user.email=stead@example.com commit -am "Update third-party software"
          git push --force origin stead-updates
          if [ -z "$(gh pr list --head stead-updates)" ]; then
            gh pr create --head stead-updates --title "Update third-party software" --body-file "$RUNNER_TEMP/report"
          else
            gh pr edit stead-updates --body-file "$RUNNER_TEMP/report"
          fi
      - name: Fail if an exact version in a plan excludes an update
        run: stead plan pin --all --check
