# Restores a dump that comes on standard input into the database of an app: PostgreSQL's custom format or SQL, also
# gzipped. The dump is kept in a file first, as it has to be looked at before anything is changed.
set -eo pipefail
dump=$FOLDER/dump
outcome="Nothing was restored: the database is as it was."
trap 'status=$?; [ $status = 0 ] || echo "$outcome" >&2; exit $status' EXIT

cat >$dump
if [ "$(head -c 2 $dump | od -An -tx1)" = " 1f 8b" ]; then
  mv $dump $dump.gz
  gzip --decompress $dump.gz
fi

if [ "$(head -c 5 $dump | tr -d '\0')" != PGDMP ]; then
  # A dump that was cut short may end between two statements, and in the middle of a table.
  if head -n 3 $dump | grep -qax -e '-- PostgreSQL database dump' &&
    ! tail -n 8 $dump | grep -qax -e '-- PostgreSQL database dump complete'; then
    echo "the dump is not complete: its last line is missing" >&2
    exit 1
  fi
  # The output of `flynn pg dump` starts its own transaction, so that any client restores all of it or nothing.
  set +e
  psql --quiet --set=ON_ERROR_STOP=1 --echo-errors --single-transaction --no-align --tuples-only \
    --command="\o $FOLDER/transaction" --command='SELECT txid_current()' --command='\o /dev/null' \
    --file=$dump 2>&1 >/dev/null | grep -avE 'WARNING:  there is (already a|no) transaction in progress' >&2
  status=${PIPESTATUS[0]}
  set -e
  if [ $status != 0 ]; then
    # SQL may have transactions of its own.
    began=$(cat $FOLDER/transaction 2>/dev/null || true)
    if [ -n "$began" ] && [ "$(psql -Atc "SELECT txid_status($began)")" != aborted ]; then
      outcome="A part was restored: the dump has transactions of its own."
    fi
  fi
  exit $status
fi

pg_restore --list $dump >$FOLDER/list
# Extensions and schemas stay if they are there. One that the server does not have may not be needed.
grep -E "^[0-9]+; [0-9]+ [0-9]+ $FOUNDATION( |$)" $FOLDER/list | grep -vE "$SERVERS" >$FOLDER/foundation || true
if [ -s $FOLDER/foundation ]; then
  pg_restore --file=- --no-owner --no-acl --use-list=$FOLDER/foundation $dump |
    sed 's/^CREATE SCHEMA /&IF NOT EXISTS /' | psql --quiet --output=/dev/null
fi
grep -vE "^[0-9]+; [0-9]+ [0-9]+ $FOUNDATION( |$)" $FOLDER/list | grep -vE "$SERVERS" >$FOLDER/rest
# All or nothing, as far as the server has room for the locks that this takes: one for each object and its parts.
if [ "$JOBS" = 1 ] && [ "$(grep -c '^[0-9]' $FOLDER/rest)" -le "$MOST_IN_TRANSACTION" ]; then
  how=--single-transaction
else
  how="--jobs=$JOBS"
  outcome="The database has what could be restored."
fi
pg_restore --dbname="$PGDATABASE" --clean --if-exists --no-owner --no-acl $how --use-list=$FOLDER/rest $dump
