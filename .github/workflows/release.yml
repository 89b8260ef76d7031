# Tests, builds, signs and publishes a release when a tag vYYYYMMDD.N is pushed. See docs/operations/releases.md.
name: Release

on:
  push:
    tags: ['v[0-9]+.[0-9]+']

permissions: {}

# Each release extends the repository that the previous release has published, so two must never run at once.
concurrency:
  group: release
  cancel-in-progress: false

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    permissions:
      contents: read
    steps:
      - name: Free disk space
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Test
        run: sudo env CI=true script/test

  release:
    needs: test
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    container:
      # Programs that are built on Ubuntu 24.04 need a newer glibc than Ubuntu 22.04 and Debian 12 have.
      image: debian:12
      # Building images needs mounts and namespaces.
      options: --privileged --init
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    env:
      GH_REPO: ${{ github.repository }}
    steps:
      - name: Free disk space
        run: find /unused -mindepth 2 -delete
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install tools
        run: script/setup gh jq
      - name: Unpack the signing keys
        run: script/publish unpack-keys
        env:
          FLYNN_RELEASE_KEYS: ${{ secrets.FLYNN_RELEASE_KEYS }}
      - name: Restore the published repository
        run: script/publish restore "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
      - name: Build and sign
        run: script/release --version "$GITHUB_REF_NAME" --url "$(script/publish url)"
      - name: Publish
        run: script/publish upload "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
