# Builds a release for a version tag. docs/releasing.md describes the variables, the secret and the upload.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  # Without a tag, only the client's tests run.
  workflow_dispatch:

permissions:
  contents: read

# Each release extends the index of the one before it.
concurrency: release

env:
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  client:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-15, macos-15-intel, windows-2025, ubuntu-24.04-arm]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # .cargo/config.toml selects Linux on amd64 by default.
      - run: cargo test --locked --package flynn --test portable --target host-tuple
        env:
          # Otherwise, Windows needs NASM.
          AWS_LC_SYS_PREBUILT_NASM: 1

  tests:
    if: github.ref_type == 'tag'
    uses: ./.github/workflows/full-tests.yml

  release:
    if: github.ref_type == 'tag'
    needs: [client, tests]
    runs-on: ubuntu-24.04
    environment: release
    timeout-minutes: 360
    container:
      image: rust:1.95.0-bookworm
      # mmdebstrap mounts file systems while it builds the system images, and those for arm64 need a user namespace.
      options: --privileged
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check the tag
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          version=$(script/version)
          if [ "v$version" != "$GITHUB_REF_NAME" ] || ! grep -qF "## $version " CHANGELOG.md; then
            echo "::error::Cargo.toml and a heading of CHANGELOG.md must have the version of the tag $GITHUB_REF_NAME"
            exit 1
          fi
      - name: Build and sign
        env:
          RELEASE_URL: ${{ vars.RELEASE_URL }}
          FIRST_RELEASE: ${{ vars.FIRST_RELEASE }}
          RELEASE_KEY: ${{ secrets.RELEASE_KEY }}
        run: |
          key=$(mktemp)
          trap 'rm -f "$key"' EXIT
          printenv RELEASE_KEY >"$key"
          unset RELEASE_KEY
          options=(--url "$RELEASE_URL" --key "$key" --out /var/tmp/release)
          [ "$FIRST_RELEASE" != "$GITHUB_REF_NAME" ] || options+=(--first)
          script/release "${options[@]}"
      - uses: actions/upload-artifact@v5
        with:
          name: flynn-${{ github.ref_name }}
          path: /var/tmp/release
          compression-level: 0
          if-no-files-found: error
