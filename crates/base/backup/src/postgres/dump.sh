# Writes a database as SQL that can be restored over what is there, by the role of the app that owns it.
#
# `pg_dump --clean` alone would drop extensions and write comments on them, which only their owner may do: the server's.
set -eo pipefail
dump=$FOLDER/dump
dump_custom --compress=1 --file=$dump
pg_restore --list $dump >$FOLDER/list

to_sql() {
  pg_restore --file=- --no-owner --no-acl "$@" $dump
}

# Names the role below the three lines of the title, so that a restore recognizes the role in policies.
name_role() {
  for _ in 1 2 3; do IFS= read -r line && echo "$line"; done
  echo "-- Dumped by the role $PGUSER"
  cat
}

# Extensions and schemas stay if they are there.
grep -E "^[0-9]+; [0-9]+ [0-9]+ $FOUNDATION( |$)" $FOLDER/list | grep -vE "$SERVERS" >$FOLDER/foundation || true
if [ -s $FOLDER/foundation ]; then
  # Only the whole dump ends with the line that says so.
  to_sql --use-list=$FOLDER/foundation |
    sed 's/^CREATE SCHEMA /&IF NOT EXISTS /; /^-- PostgreSQL database dump complete$/d'
fi
grep -vE "^[0-9]+; [0-9]+ [0-9]+ $FOUNDATION( |$)" $FOLDER/list | grep -vE "$SERVERS" >$FOLDER/rest
# In one transaction, as far as the server has room for the locks that it takes: one for each object and its parts.
if [ "$(grep -c '^[0-9]' $FOLDER/rest)" -le "$MOST_IN_TRANSACTION" ]; then
  together=--single-transaction
fi
to_sql --clean --if-exists $together --use-list=$FOLDER/rest | name_role
