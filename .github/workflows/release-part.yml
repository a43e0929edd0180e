# Builds one part of a release for release.yml, without the secret key.
name: Release part

on:
  workflow_call:
    inputs:
      part:
        description: clients, amd64 or arm64
        type: string
        required: true

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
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
      - if: inputs.part != 'clients'
        uses: actions/download-artifact@v5
        with:
          pattern: part-*
          merge-multiple: true
          path: /var/tmp/parts
      - name: Build
        env:
          PART: ${{ inputs.part }}
          RELEASE_URL: ${{ vars.RELEASE_URL }}
          RELEASE_PUBLIC_KEY: ${{ vars.RELEASE_PUBLIC_KEY }}
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          printenv RELEASE_PUBLIC_KEY >/var/tmp/key.asc
          script/release --url "$RELEASE_URL" --key /var/tmp/key.asc --parts /var/tmp/parts --only "$PART"
      - uses: actions/upload-artifact@v5
        with:
          name: part-${{ inputs.part }}
          path: /var/tmp/parts/${{ inputs.part }}*
          compression-level: 0
          retention-days: 7
          overwrite: true
          if-no-files-found: error
