# Runs a temporary PostgreSQL server on a port of 127.0.0.1, until its standard input ends. Anybody may connect as the
# user `postgres`.
#
#     sh postgres.sh PORT [OPTIONS FOR POSTGRES]
set -eu
# The callers need the client on their own PATH.
command -v psql >/dev/null || { echo "psql is not installed" >&2; exit 3; }
PATH="$PATH:$(ls -d /usr/lib/postgresql/*/bin 2>/dev/null | sort -V | tail -n 1)"
command -v pg_ctl >/dev/null || { echo "PostgreSQL is not installed" >&2; exit 3; }
dir=$(mktemp -d)
as=""
if [ "$(id -u)" = 0 ]; then
    # PostgreSQL refuses to run as root. In a user namespace, there may be no other user than nobody.
    as="setpriv --reuid=postgres --regid=postgres --clear-groups"
    if $as true 2>/dev/null; then chown postgres "$dir"; else as="unshare --user"; fi
fi
cd "$dir"
trap 'rm -rf "$dir"' EXIT
# After Ctrl-C, the server has to be stopped, too.
trap : INT TERM
$as initdb -D data -U postgres -A trust -E UTF8 --locale=C --no-sync >log 2>&1 || { cat log >&2; exit 1; }
options="-p $1 -h 127.0.0.1 -k $dir -F -c max_connections=50 -c max_prepared_transactions=10 -c wal_level=logical ${2:-}"
$as pg_ctl -D data -l server.log -o "$options" -w start >log 2>&1 || { cat log server.log >&2; exit 1; }
echo "ready on port $1"
cat >/dev/null || true
$as pg_ctl -D data -m immediate -w stop >log 2>&1
