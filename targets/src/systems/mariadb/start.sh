# Starts a MariaDB server, and first creates its data directory if there is none.
# Arguments: installer, server, data, port, start mode (alone: no cluster; founds: bootstrap the
# cluster; joins: get the data from the others), the base directory of another release (or nothing),
# then options for the server. TRIBUNAL_DATABASE names an empty database to create for an application.
# shellcheck shell=sh
# shellcheck disable=SC3044  # `complete` is the function of set_up.sh
set -eu
install=$1 server=$2 dir=$3 port=$4 how=$5 base=$6
shift 6
data=$dir/mariadb
# The server runs as root only if the user is named explicitly. For a user id without a name, `id
# -un` prints the number, but fails.
user=$(id -un 2>/dev/null) || user=$(id -u)
# A starting server deletes files in this folder that look like its own.
export TMPDIR="$dir/tmp"
mkdir -p "$data" "$TMPDIR"

create() {
    rm -rf "$data"
    cat >"$dir/tables.sql" <<SQL
flush privileges;
create database tribunal character set utf8mb4 collate utf8mb4_bin;
create table tribunal.registers (k varchar(200) primary key, v text not null) engine=innodb;
create table tribunal.lists (k varchar(200) primary key, v text not null) engine=innodb;
create table tribunal.elements (k varchar(200), v varchar(200), primary key (k, v)) engine=innodb;
create table tribunal.accounts (bank varchar(200), account bigint, v bigint not null, primary key (bank, account)) engine=innodb;
create user tribunal@'%' identified by '';
grant all on *.* to tribunal@'%';
${TRIBUNAL_DATABASE:+create database $TRIBUNAL_DATABASE character set utf8mb4;}
SQL
    "$install" --no-defaults ${base:+"--basedir=$base"} --user="$user" --datadir="$data" --skip-test-db \
        --auth-root-authentication-method=normal --skip-name-resolve \
        --extra-file="$dir/tables.sql" --innodb-log-file-size=32M >&2
}

if [ "$how" != joins ] && [ ! -f "$dir/ready-to-start" ]; then
    create_or_copy "$server" --no-defaults --version
    complete "$dir"
fi

# After a crash, the replication position must be recovered from the data. With it, a server
# receives only what it lacks, and the most advanced one can continue if all have crashed. Recovery
# needs the cluster's options, too, and a usable socket.
if [ "$how" != alone ] && [ -f "$data/grastate.dat" ]; then
    said=$("$server" --no-defaults ${base:+"--basedir=$base"} --user="$user" --datadir="$data" \
        --skip-networking --socket=socket --innodb-buffer-pool-size=64M \
        --innodb-log-file-size=32M "$@" --wsrep-recover 2>&1) || true
    at=$(printf '%s\n' "$said" | sed -n 's/.*WSREP: Recovered position:[[:space:]]*//p' | tail -n 1)
    [ -z "$at" ] || set -- "$@" --wsrep-start-position="$at"
fi

# Socket paths must be short, so this one is relative to the data directory.
exec "$server" --no-defaults ${base:+"--basedir=$base"} --user="$user" --datadir="$data" --port="$port" \
    --bind-address=0.0.0.0 --socket=socket --pid-file=pid \
    --skip-name-resolve --max-connections=200 \
    --innodb-buffer-pool-size=64M --innodb-log-file-size=32M --performance-schema=OFF "$@"
