#!/bin/sh
# ANTITHESIS_STOP_FAULTS: asks Tribunal to heal all faults, and to inject none for $1 seconds.
case "$1" in
    '' | . | *[!0-9.]* | *.*.*) echo "usage: $0 SECONDS" >&2; exit 2 ;;
esac
folder=${0%/*}
echo "$1" > "$folder/$$.new" && mv "$folder/$$.new" "$folder/$$.request" || exit 1
# Tribunal removes the request when the faults are healed. Before the load, there are none.
while [ -e "$folder/accepting" ] && [ -e "$folder/$$.request" ]; do
    sleep 0.05 2> /dev/null || sleep 1
done
