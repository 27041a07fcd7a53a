# Builds the binaries, the Debian packages and the images for a tag such as v0.1.3, and attaches them
# to a draft release. `docker load` reads an image's file.
name: Build a release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        # An old system makes binaries that run on newer ones.
        runner: [ubuntu-22.04, ubuntu-22.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Build the tar archive and the Debian package
        env:
          CI: "true"
        run: scripts/package
      - name: Check that the tag names this version
        run: test "$(target/dist/jangada --version)" = "jangada ${GITHUB_REF_NAME#v}"
      - name: Build the image
        run: docker build -f packaging/Containerfile -t "jangada:${GITHUB_REF_NAME#v}" .
      - name: Start the image, and save it
        run: |
          version=${GITHUB_REF_NAME#v}
          docker run -d --name test --user 1234 -e JANGADA_S3_ACCESS_KEY=test \
              -e JANGADA_S3_SECRET_KEY="$(openssl rand -hex 20)" -e JANGADA_BUCKETS=test "jangada:$version"
          docker exec test jangada ready --endpoints http://127.0.0.1:9000 --wait 30s
          docker stop test
          test "$(docker wait test)" = 0
          docker save -o image.tar "jangada:$version"
          gzip -c image.tar >"target/packages/jangada-$version-$(uname -m)-image.tar.gz"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/packages/*
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          merge-multiple: true
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum jangada* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." jangada* SHA256SUMS
