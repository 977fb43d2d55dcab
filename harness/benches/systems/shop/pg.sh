#!/bin/sh
# Starts PostgreSQL on $1:$2 with its data in $3. PostgreSQL refuses to run as root.
set -e
bin=${PGBIN:-$(printf '%s\n' /usr/lib/postgresql/*/bin | tail -1)}; as=
[ "$(id -u)" != 0 ] || { chown nobody "$3"; as="setpriv --reuid=nobody --regid=nogroup --clear-groups"; }
[ -f "$3/db/PG_VERSION" ] || $as "$bin/initdb" -D "$3/db" -U shop -A trust --no-sync >/dev/null
exec $as "$bin/postgres" -D "$3/db" -h "$1" -p "$2" -k ''
