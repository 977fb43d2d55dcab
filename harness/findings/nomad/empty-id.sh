#!/usr/bin/env bash
# Lists the files that a Nomad server syncs at its first start, then restarts it with and without the content of node-id.
# Needs nomad, strace and curl, and the ports 4646 to 4648 of 127.0.46.1.
set -euo pipefail

host=127.0.46.1
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
cat > nomad.hcl <<HCL
data_dir = "$directory"
bind_addr = "$host"
disable_update_check = true
advertise { http = "$host", rpc = "$host", serf = "$host" }
server { enabled = true, bootstrap_expect = 1 }
consul { address = "unix://no-consul", auto_advertise = false, server_auto_join = false }
HCL

# start LABEL [WRAPPER…]: runs the server until it has acknowledged a write, and kills it.
start() {
    "${@:2}" nomad agent -config nomad.hcl > log 2>&1 &
    local pid=$! result=
    for _ in {1..100}; do
        if ! kill -0 "$pid" 2> /dev/null; then
            echo "$1: $(grep -m 1 'Error starting' log || tail -n 1 log)"
            return
        fi
        if grep -q 'cluster leadership acquired' log &&
            curl -fs -m 5 -o /dev/null -X PUT -d '{"Items": {"a": "1"}}' "http://$host:4646/v1/var/a"; then
            result="accepts a write"
            break
        fi
        sleep 0.3
    done
    kill -KILL "$pid"
    wait "$pid" 2> /dev/null || true
    echo "$1: ${result:-accepts no write}"
}

start "first start" strace -D -f -y -o trace -e trace=fsync,fdatasync,sync,syncfs
echo "synced: $(grep -o 'server[^>]*' trace | sort -u | xargs)"
start "control, after a kill"
: > server/node-id
start "empty node-id"
