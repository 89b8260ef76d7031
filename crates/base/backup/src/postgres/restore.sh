# Restores a dump that comes on standard input into the database of an app. The dump is kept in a file first, as it has to
# be looked at before anything is changed.
set -eo pipefail
cd "$FOLDER"
outcome="Nothing was restored: the database is as it was."
watcher=

finish() {
  local status=$?
  if [ -n "$watcher" ]; then kill "$watcher" 2>/dev/null || true; fi
  if [ $status != 0 ]; then echo "$outcome" >&2; fi
  exit $status
}
trap finish EXIT

export PGAPPNAME="flynn pg restore $RANDOM$RANDOM"
# The app may have set timeouts. A restore that was interrupted must not stay in the queue for a lock, ahead of the app.
# The app's settings must not change how names and strings are read either.
export PGOPTIONS="-c statement_timeout=0 -c lock_timeout=0 -c idle_in_transaction_session_timeout=0 \
  -c client_min_messages=warning -c client_connection_check_interval=2s \
  -c standard_conforming_strings=on -c client_encoding=UTF8"
HAS_RESTRICT=$(psql --help=commands | grep -F '\restrict' || true)
export HAS_RESTRICT DUMPING_ROLE=

adapt() { LC_ALL=C awk "$ADAPT"; }
query() { psql -XAtc "$1"; }

# Names each connection that keeps the restore waiting, once.
watch_locks() {
  local reported=' ' pid text
  while sleep 2 >/dev/null 2>&1; do
    while IFS='|' read -r pid text; do
      if [[ $reported != *" $pid "* ]]; then echo "$text" >&2; fi
      reported+="$pid "
    done < <(query "SELECT other.pid, format('Waiting for the transaction of another connection (process %s: %s). ' ||
          'Stop the app, or end that connection with SELECT pg_terminate_backend(%1\$s).',
          other.pid, left(regexp_replace(other.query, '\s+', ' ', 'g'), 60))
        FROM pg_stat_activity own JOIN pg_stat_activity other ON other.pid = ANY (pg_blocking_pids(own.pid))
        WHERE own.application_name = '$PGAPPNAME' AND other.application_name <> '$PGAPPNAME'
          AND own.wait_event_type = 'Lock' AND own.query_start < now() - interval '1 second'" 2>/dev/null)
  done
}

# Runs psql with further options, and keeps its messages for `explain`.
session() {
  psql -X --quiet --no-align --tuples-only --set=ON_ERROR_STOP=1 --set=SHOW_CONTEXT=never --file=replace.sql "$@" 2>&1 >/dev/null |
    LC_ALL=C sed -uE '/WARNING:  there is (already a|no) transaction in progress/d; s/^psql:(<stdin>|[a-z]+\.psql):[0-9]+: //; s/^INFO:  //' |
    tee -a errors >&2
}

explain() {
  if grep -qaE 'ERROR: .*(already exists|because other objects depend on it|duplicate key value)' errors && [ -z "$REPLACE" ]; then
    echo "If what the database holds by now is in the way, add --replace, which deletes all that the dump lacks." >&2
  elif grep -qaE 'ERROR:  role .* does not exist' errors; then
    echo "An app has only one role. In the dump's SQL, remove that role or write CURRENT_USER instead." >&2
  elif grep -qa 'ERROR:  out of shared memory' errors; then
    echo "There are too many objects for one transaction. Restore the custom format, without --replace." >&2
  fi
}

# Writes the steps before and after the dump's own statements. Takes whether all of it is one transaction.
write_steps() {
  printf '%s\n' "$REPLACE_SQL" >replace.sql
  if [ -e is-script ]; then : >objects; fi
  cat >before.psql <<END
BEGIN;
SELECT txid_current() \g transaction
\i objects
RESET client_encoding;
CALL pg_temp.flynn_plan('${REPLACE:-false}');
\if $1
\else
  \copy flynn_kept TO kept
  COMMIT;
\endif
SELECT pg_temp.flynn_drops() \gexec
\set SHOW_CONTEXT errors
\set ECHO errors
END
  cat >after.psql <<END
\set SHOW_CONTEXT never
\set ECHO none
RESET ALL;
CALL pg_temp.flynn_put_back();
CALL pg_temp.flynn_check($1);
COMMIT;
END
}

fail() {
  local transaction
  transaction=$(cat transaction 2>/dev/null || true)
  if [ -n "$transaction" ]; then
    # The server ends a transaction only a moment after its connection.
    case $(query "SELECT txid_status($transaction)" || true) in
      aborted | 'in progress') ;;
      committed) outcome=$1 ;;
      *) outcome="The server does not answer, so it is unknown whether the dump was restored." ;;
    esac
  fi
  explain
  exit 1
}

restore_sql() {
  check_kind
  adapt <dump >dump.sql
  rm dump
  write_steps true
  session --file=before.psql --file=dump.sql --file=after.psql ||
    fail "A part was restored: the dump has transactions of its own."
}

list_archive() {
  pg_restore --list dump >list 2>errors && return
  cat errors >&2
  grep -q 'unsupported version' errors || refuse "the dump is damaged or not complete"

  local header=dump theirs
  if [ -d dump ]; then header=dump/toc.dat; fi
  theirs=$(head -c 1000 $header | grep -aoE '[1-9][0-9]\.[0-9]+' | head -n 1) || true
  refuse "The dump is from PostgreSQL ${theirs%.*}, and this server is PostgreSQL $(query 'SHOW server_version' | cut -d. -f1)." \
    "Turn it into SQL with that version's tools, and restore the result: pg_restore --file=dump.sql DUMP"
}

ENTRY='^[0-9]+; [0-9]+ [0-9]+'
# Prints the entries of the archive that match. With -v, prints the others.
entries() { grep -aE "${@:2}" "$ENTRY ($1)" wanted || true; }
from_archive() { pg_restore --no-owner --no-acl --no-tablespaces "$@" dump; }
# Prints the entries on standard input as SQL.
to_sql() {
  local status=0
  from_archive --file=- --use-list=/dev/stdin "$@" || status=$?
  # When psql has stopped at an error, pg_restore ends with SIGPIPE, which says nothing about the dump.
  if [ $status = 1 ]; then echo "the dump is damaged or not complete" >&2; fi
  return $status
}

restore_archive() {
  list_archive
  local event_triggers="$ENTRY (COMMENT - )?EVENT TRIGGER "
  if grep -qaE "$event_triggers" list; then echo "Left out: event triggers, which need a superuser." >&2; fi
  # PostgreSQL 18 can dump the planner's statistics, which earlier servers cannot load.
  grep -aE "$ENTRY " list | grep -avE "$SERVERS|$event_triggers|$ENTRY STATISTICS DATA " >wanted || true

  # A policy's entry ends with the owner of its table.
  DUMPING_ROLE=$(entries 'POLICY ' | sed 's/.* //' | sort -u)
  # PostgreSQL 17 creates large objects in the section of the data.
  local data='TABLE DATA |BLOBS |BLOB METADATA '
  { entries "$data" -v | to_sql --section=pre-data && entries 'BLOB METADATA ' | to_sql; } | adapt >first.sql
  entries "$data" -v | to_sql --section=data --section=post-data | adapt >last.sql

  # All or nothing, as far as the server has room for the locks that this takes: one for each object and its parts.
  local count
  count=$(wc -l wanted objects | awk '$2 != "total" && $1 > most { most = $1 } END { print most + 0 }')
  if [ -n "$REPLACE" ] || { [ "$JOBS" = 1 ] && [ "$count" -le "$MOST_IN_TRANSACTION" ]; }; then
    restore_archive_at_once
  else
    restore_archive_in_steps
  fi
}

restore_archive_at_once() {
  write_steps true
  # The only COMMIT follows the last byte of the dump. Rows bypass awk, which would slow them down.
  { cat first.sql && entries 'TABLE DATA ' | to_sql && entries 'BLOBS ' | to_sql | adapt && cat last.sql after.psql; } |
    session --file=before.psql --file=- || fail "The dump was restored."
}

restore_archive_in_steps() {
  # These entries go through `adapt`, and so cannot be left to pg_restore.
  local adapted='POLICY |COMMENT .* POLICY .* ON |(COMMENT - )?(PUBLICATION|SUBSCRIPTION) '
  local partly="The database has what could be restored." status=0
  # pg_restore cannot read the tar format in parallel.
  if is_tar_format; then JOBS=1; fi

  # Damage must show before the first change.
  to_sql <wanted >/dev/null
  write_steps false
  session --file=before.psql || fail "$partly"
  outcome=$partly

  entries "$FOUNDATION( |\$)" | to_sql | adapt | psql -X --quiet --output=/dev/null || status=1
  entries "$FOUNDATION( |\$)|$adapted" -v | from_archive --use-list=/dev/stdin --dbname="$PGDATABASE" --jobs="$JOBS" || status=1
  entries "$adapted" | to_sql | adapt | psql -X --quiet --output=/dev/null 2>&1 | tee -a errors >&2 || status=1
  if grep -qa 'ERROR: ' errors; then status=1; fi
  session --command='\copy flynn_kept FROM kept' --file=after.psql || status=1
  explain
  return $status
}

# Heroku and Supabase keep extensions in a schema of their own, which is in the search path there. A dump lacks that setting.
# Without it, the app does not find their functions, and a column of citext silently compares as text.
extend_search_path() {
  local schemas
  schemas=$(query "SELECT string_agg(DISTINCT nspname, ', ') FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace
    WHERE nspname IN ('heroku_ext', 'extensions') AND nspname <> ALL (current_schemas(false))")
  if [ -z "$schemas" ]; then return; fi

  psql -X --quiet --set=ON_ERROR_STOP=1 <<END
SELECT format('ALTER DATABASE %I SET search_path = %s, $schemas', current_database(), current_setting('search_path')) \gexec
END
  echo "Added $schemas to the database's search_path, because it holds extensions. Restart the app to give it that setting." >&2
}

cat >dump
: >objects
: >errors
: >left-out
unpack
if [ ! -d dump ]; then decode; fi

(trap - EXIT && watch_locks) >/dev/null &
watcher=$!
if is_archive; then restore_archive; else restore_sql; fi
outcome="The dump was restored, but the search_path may lack the schemas of its extensions."
# The copy from a cluster's own backup comes with its settings, and must stay exact.
if [ -z "${SAVED_DATABASE:-}" ]; then extend_search_path; fi
