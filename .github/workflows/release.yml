# Builds, signs and publishes a release for each tag. docs/internals/releasing.md lists the repository's settings.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

concurrency: release

env:
  RELEASE_URL: ${{ vars.RELEASE_URL }}

jobs:
  # This job runs the dependencies' build scripts, so it has neither the key nor write access.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.95-bookworm
      # The screenshots run containers, whose data cannot be on the job's own overlayfs.
      options: --privileged --init --cgroupns=host --volume /tmp --volume /var/tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Update the libraries that are linked statically
        run: apt-get update && DEBIAN_FRONTEND=noninteractive apt-get upgrade --yes
      - name: Build
        env:
          DEB_MAINTAINER: ${{ vars.DEB_MAINTAINER }}
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          bash systemd/release/release.sh --url "$RELEASE_URL" --tag "$GITHUB_REF_NAME" --unsigned
      - uses: actions/upload-artifact@v5
        with:
          name: unsigned
          path: target/site
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: github-pages
    permissions:
      contents: write
      id-token: write
      pages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v6
        with:
          name: unsigned
          path: target/site
      - run: bash tests/packages.sh repository
      - name: Sign
        env:
          GNUPGHOME: ${{ runner.temp }}/gnupg
          RELEASE_KEY: ${{ vars.RELEASE_KEY }}
          RELEASE_SECRET_KEY: ${{ secrets.RELEASE_SECRET_KEY }}
        run: |
          mkdir -m 700 "$GNUPGHOME"
          trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
          printenv RELEASE_SECRET_KEY | gpg --batch --import
          bash systemd/release/repository.sh target/site "$RELEASE_URL" "$RELEASE_KEY"
      - uses: actions/upload-pages-artifact@v4
        with:
          path: target/site
      - uses: actions/deploy-pages@v4
      - name: Keep this version's files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          mapfile -t files < <(find target/site -maxdepth 1 -type f)
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes "[Changelog](${RELEASE_URL%/}/manual/CHANGELOG.html)" "${files[@]}"
