#!/bin/bash
# Builds ./kv, which is the server of etcd-raft.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
[ -x "$here/../etcd-raft/kv" ] || "$here/../etcd-raft/build.sh"
cp "$here/../etcd-raft/kv" "$here/kv"
