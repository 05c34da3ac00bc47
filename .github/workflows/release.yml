# For a tag vX.Y.Z: a draft release with the archive, the Debian package and the image (for
# `docker load`) of x86-64 and ARM64, the profiles with which they can be built again, the Helm
# chart, and SHA256SUMS. Nothing is pushed to a registry.
# Checked with actionlint; this workflow has not run on a forge.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

defaults:
  run:
    shell: bash

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: server/packaging/version --check "$GITHUB_REF_NAME"

  ci:
    needs: version
    uses: ./.github/workflows/ci.yml

  outside:
    needs: version
    uses: ./.github/workflows/outside.yml

  advisories:
    needs: version
    uses: ./.github/workflows/advisories.yml

  profile:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/packaging
      - run: rustup component add llvm-tools
      - run: server/packaging/train
      - uses: actions/upload-artifact@v7
        with:
          name: release-profile-${{ runner.arch }}
          path: target/profiles/*.profdata
          if-no-files-found: error
          overwrite: true
          retention-days: 7

  packages:
    needs: profile
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/packaging
      - uses: actions/download-artifact@v8
        with:
          name: release-profile-${{ runner.arch }}
      - run: server/packaging/build --profile quoin-*.profdata
      # As root, because Ubuntu restricts the namespaces of other users.
      - name: Three members of the archive serve
        run: sudo server/packaging/check archive
      - name: The Debian package installs and serves
        timeout-minutes: 5
        run: |
          sudo apt-get install --yes ./target/packages/*.deb
          sudo systemctl start quoin
          quoinctl put greeting hello
      - uses: actions/upload-artifact@v7
        with:
          name: release-packages-${{ runner.arch }}
          path: target/packages/quoin*
          if-no-files-found: error
          overwrite: true
          retention-days: 7

  image:
    needs: profile
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: release-profile-${{ runner.arch }}
      - name: Build the image
        run: |
          version=$(server/packaging/version)
          docker build --build-arg PROFILE="$(echo quoin-*.profdata)" --tag "quoin:$version" .
          docker save "quoin:$version" |
            gzip --no-name >"quoin-image-$version-$(dpkg --print-architecture).tar.gz"
      - name: The image serves
        timeout-minutes: 5
        run: |
          docker run --detach --name quoin --user 65532 "quoin:$(server/packaging/version)"
          trap 'docker logs quoin' EXIT
          for _ in {1..20}; do
            docker exec quoin quoinctl endpoint health && break
            sleep 1
          done
          docker exec quoin quoinctl put greeting hello
      - uses: actions/upload-artifact@v7
        with:
          name: release-image-${{ runner.arch }}
          path: quoin-image-*.tar.gz
          if-no-files-found: error
          overwrite: true
          retention-days: 7

  chart:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - name: Package the chart
        run: |
          PATH=$(tests/outside/install helm)
          helm package server/packaging/helm/quoin
          helm lint --strict --kube-version=1.34.0 --set=image.repository=quoin quoin-*.tgz
      - uses: actions/upload-artifact@v7
        with:
          name: release-chart
          path: quoin-*.tgz
          if-no-files-found: error
          overwrite: true
          retention-days: 7

  # The only job that may write. It runs none of the code that was built.
  draft:
    needs: [ci, outside, advisories, packages, image, chart]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: release-*
          merge-multiple: true
      - run: sha256sum quoin* | tee SHA256SUMS
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          tag=$GITHUB_REF_NAME
          tree=$GITHUB_SERVER_URL/$GH_REPO/blob/$tag
          gh release create "$tag" --draft --verify-tag --title "Quoin ${tag#v}" \
            --notes "[What changed]($tree/CHANGELOG.md), [how to install]($tree/docs/install.md)." \
            quoin* SHA256SUMS
