# shellcheck shell=bash
# Copies all roles and databases from the server $SOURCE into the empty server $TARGET. Stops at the first error.
set -euo pipefail

# The owner of a database may have changed these settings.
export PGOPTIONS='-c role=none -c default_transaction_read_only=off -c statement_timeout=0 -c idle_session_timeout=0'
# PostgreSQL 15 lacks this setting.
timeout='/^SET transaction_timeout = 0;$/d'

dump() { pg_dump --dbname="$SOURCE" --lock-wait-timeout=2min "$@"; }
load_as() { psql --dbname="$TARGET" --username="$1" --quiet --output=/dev/null --set=ON_ERROR_STOP=1; }

export PGDATABASE=postgres
pg_dumpall --dbname="$SOURCE" --globals-only |
  sed '/^CREATE ROLE postgres;$/d; /^GRANT /s/ WITH INHERIT TRUE//' | load_as postgres

psql --dbname="$SOURCE" -Atz0 --command="SELECT datname, pg_get_userbyid(datdba) FROM pg_database
    WHERE datname NOT IN ('template0', 'template1') AND datconnlimit <> -2" |
  while IFS= read -rd '' PGDATABASE && IFS= read -rd '' owner; do
    create=(--create)
    if [ "$PGDATABASE" = postgres ]; then create=(); fi
    trap 'echo "This concerns the database $PGDATABASE." >&2' ERR

    dump --section=pre-data "${create[@]}" | sed "$timeout" | PGDATABASE=postgres load_as postgres
    # Loading rows runs the functions in an app's constraints, which must not get the superuser's rights.
    dump --section=data | sed "1,20{$timeout}" | load_as "$owner"
    dump --section=post-data | sed "$timeout" | load_as postgres
    echo ANALYZE | load_as postgres
  done
