name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests install Debian packages and create network namespaces as root.
    container:
      image: node:20-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # Some tests run earlier releases.
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: git config --global --add safe.directory '*'
      - run: bash .ci/run
        env:
          MYCNET_REQUIRE_COMPILE: "1"

  packages:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - name: Check that the tag is the version
        run: test "$GITHUB_REF_NAME" = "v$(node --print 'require("./package.json").version')"
      - name: Pack
        run: |
          npm install
          npm pack --pack-destination dist
          (cd client && npm pack --pack-destination ../dist)
      - name: Smoke-test
        run: |
          cd "$(mktemp -d)"
          npm install "$GITHUB_WORKSPACE"/dist/*.tgz
          node --input-type=module --eval 'import { client } from "@mycnet/client"'
          bash "$GITHUB_WORKSPACE/.ci/smoke" "$PWD/node_modules/.bin/mycnet"
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: dist/*.tgz
          if-no-files-found: error

  executables:
    if: github.ref_type == 'tag'
    needs: test
    strategy:
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - run: npx -y deno@2.9.6 task compile
      - name: Smoke-test
        run: |
          bash .ci/smoke "$PWD/dist/mycnet"
          npx -y deno@2.9.6 test --allow-all --no-check tests/deployment/package/executable_test.ts
        env:
          MYCNET_REQUIRE_COMPILE: "1"
      # Artifacts lose file modes; a tar archive preserves them.
      - run: tar --create --gzip --file "dist/mycnet-$RUNNER_OS-$RUNNER_ARCH.tar.gz" -C dist mycnet
      - uses: actions/upload-artifact@v4
        with:
          name: mycnet-${{ runner.os }}-${{ runner.arch }}
          path: dist/*.tar.gz
          if-no-files-found: error
