# Repairs the append-only file in the working directory, and starts Redis.
# Arguments: redis-check-aof, then the server with its options.
# shellcheck shell=sh
set -eu
check=$1
shift

# A power failure can leave zeros in place of the last write, and Redis then refuses to start. That
# write was not acknowledged, since all others are synced. Before Redis 7, there is no manifest.
log=appendonly.aof
manifest=appendonlydir/$log.manifest
[ ! -f $manifest ] || log=appendonlydir/$(sed -n 's/^file \([^ ]*\) .*type i.*/\1/p' $manifest | tail -n 1)
if [ -f "$log" ]; then
    # Given the log itself, the checker takes it for a manifest if a key begins with "file".
    if [ -f $manifest ]; then input=$manifest name=${log##*/}; else input=$log name=; fi
    valid=$("$check" "$input" | sed -n "s/.*$name.*ok_up_to=\([0-9]*\).*/\1/p")
    # Damage without zeros has another cause, so Redis decides about it.
    if [ -n "$valid" ] && [ "$(tail -c "+$((valid + 1))" "$log" | tr -cd '\000' | wc -c)" -gt 0 ]; then
        echo "Truncating $log after its last complete command, at byte $valid"
        truncate -s "$valid" "$log"
    fi
    # Clients will see a write that a killed server has not synced, so it must not be lost later.
    sync "$log"
fi
exec "$@"
