# Restores a dump that comes on standard input into the database of an app: PostgreSQL's custom format or SQL, also
# gzipped. The dump is kept in a file first, as it has to be looked at before anything is changed.
set -eo pipefail
dump=$FOLDER/dump
outcome="Nothing was restored: the database is as it was."
trap 'status=$?; [ $status = 0 ] || echo "$outcome" >&2; exit $status' EXIT

adapt() { LC_ALL=C awk "$ADAPT"; }
without_noise() { grep -avE 'WARNING:  there is (already a|no) transaction in progress' >&2 || true; }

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
  adapt <$dump >$dump.sql
  mv $dump.sql $dump
  # The output of `flynn pg dump` starts its own transaction, so that any client restores all of it or nothing.
  set +e
  psql --quiet --set=ON_ERROR_STOP=1 --echo-errors --single-transaction --no-align --tuples-only \
    --command="\o $FOLDER/transaction" --command='SELECT txid_current()' --command='\o /dev/null' \
    --file=$dump 2>&1 >/dev/null | without_noise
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

if ! pg_restore --list $dump >$FOLDER/list 2>$FOLDER/errors; then
  cat $FOLDER/errors >&2
  if grep -q 'unsupported version' $FOLDER/errors; then
    theirs=$(head -c 400 $dump | grep -aoE '[1-9][0-9]\.[0-9]+' | head -n 1) || true
    echo "The dump is from PostgreSQL ${theirs%.*}, and this server is PostgreSQL $(psql -Atc 'SHOW server_version' | cut -d. -f1)." >&2
    echo "Turn it into SQL with that version's tools, and restore the result: pg_restore --file=dump.sql DUMP" >&2
  fi
  exit 1
fi

# Extensions and schemas stay if they are there.
event_triggers='^[0-9]+; [0-9]+ [0-9]+ (COMMENT - )?EVENT TRIGGER '
if grep -qE "$event_triggers" $FOLDER/list; then echo "Left out: event triggers, which need a superuser." >&2; fi
grep -E "^[0-9]+; [0-9]+ [0-9]+ $FOUNDATION( |$)" $FOLDER/list | grep -vE "$SERVERS" >$FOLDER/foundation || true
grep -vE "^[0-9]+; [0-9]+ [0-9]+ $FOUNDATION( |$)" $FOLDER/list | grep -vE "$SERVERS|$event_triggers" >$FOLDER/rest
options=(--no-owner --no-acl $dump)
foundation() { pg_restore --file=- --use-list=$FOLDER/foundation "${options[@]}" | adapt; }
rest() { pg_restore --clean --if-exists --use-list=$FOLDER/rest "$@" "${options[@]}"; }

# All or nothing, as far as the server has room for the locks that this takes: one for each object and its parts.
if [ "$JOBS" = 1 ] && [ "$(grep -c '^[0-9]' $FOLDER/rest)" -le "$MOST_IN_TRANSACTION" ]; then
  # The only COMMIT is the one that pg_restore writes after it has read the whole dump.
  { echo 'BEGIN;' && foundation && rest --file=- --single-transaction; } |
    psql --quiet --set=ON_ERROR_STOP=1 --echo-errors 2>&1 >/dev/null | without_noise || exit 1
else
  outcome="The database has what could be restored."
  foundation | psql --quiet --output=/dev/null
  rest --dbname="$PGDATABASE" --jobs="$JOBS"
fi
