#!/usr/bin/env bash
# Builds the server with Debian 13's hashicorp/raft, on any release of Debian. Installs no package.
set -euo pipefail
output=$(realpath "${1:?usage: build.sh DIRECTORY}")/hashicorp-raft-kv
here=$(realpath "$(dirname "$0")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
"$here/../../../.ci/debian" trixie golang-golang-x-sys-dev \
    golang-github-hashicorp-{raft,raft-boltdb,go-hclog,go-immutable-radix,go-msgpack,golang-lru}-dev \
    golang-github-{armon-go-metrics,boltdb-bolt,fatih-color,mattn-go-colorable,mattn-go-isatty}-dev
GO111MODULE=off CGO_ENABLED=0 GOPATH="$work/usr/share/gocode" go build -o "$output" "$here/main.go"
