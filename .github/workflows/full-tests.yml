# Runs the full tier of tests every night, and before each release. CONTRIBUTING.md describes the tiers.
name: Full tests

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.95.0-bookworm
      # The tests create namespaces, cgroups and loop devices. Their state needs a file system with id-mapped mounts.
      options: --privileged --cgroupns=host --volume /dev:/dev --volume /mnt:/var/tmp
    env:
      FLYNN_CACHE: /var/tmp/flynn
      # The nightly run uses the newest project generators. A release's run has its caller's event, and uses the pinned ones.
      FLYNN_TEST_NEWEST: ${{ github.event_name == 'schedule' }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          script/test --full
      - if: failure()
        uses: actions/upload-artifact@v5
        with:
          name: test-logs
          path: /var/tmp/flynn/test-logs
