#!/bin/bash
# Builds ./kv from Debian 12's packages (Go 1.19, etcd 3.4.23). Installs nothing.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
build=$(mktemp -d)
trap 'rm -rf "$build"' EXIT
cd "$build"
apt-get download golang-1.19-go golang-1.19-src golang-etcd-server-dev golang-github-gogo-protobuf-dev \
    golang-github-golang-protobuf-1-3-dev
for deb in *.deb; do dpkg -x "$deb" root; done
mkdir -p go/src/go.etcd.io/etcd go/src/kv
cp -r root/usr/share/gocode/src/go.etcd.io/etcd/raft go/src/go.etcd.io/etcd/
cp "$here"/*.go go/src/kv/
python3 "$here/mutate.py" go/src
export GOROOT=$PWD/root/usr/lib/go-1.19 GOPATH=$PWD/go:$PWD/root/usr/share/gocode GOCACHE=$PWD/cache GO111MODULE=off GOFLAGS=
"$GOROOT/bin/go" build -o "$here/kv" kv
