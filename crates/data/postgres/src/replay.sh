# Replays the log onto a base copy up to $TARGET_TIME, and dumps $TENANT_DATABASE with its header.
# $TENANTS names several as USER:DATABASE instead. Each dump then follows a line "dump LENGTH", or a line "failed REASON" replaces it.
set -euo pipefail

mkdir -m 700 server
tar --extract --ignore-zeros --directory=server
find log -type f ! -name '*.history' -exec truncate --size=16M {} +
rm -rf server/pg_wal server/standby.signal
mv log server/pg_wal

# The log may cross failovers. "latest" would stop at a number that an abandoned promotion has used up.
history=$(find server/pg_wal -name '*.history' -printf '%f\n' | sort | tail -n 1)
timeline=current
if [ -n "$history" ]; then timeline=$((16#${history%.history})); fi

touch server/recovery.signal
echo 'local all postgres trust' >server/pg_hba.conf
cat >server/postgresql.conf <<END
listen_addresses = ''
unix_socket_directories = '$PWD'
max_locks_per_transaction = 400
fsync = off
autovacuum = off
hot_standby = off
restore_command = 'false'
recovery_target_time = '$TARGET_TIME+00'
recovery_target_timeline = '$timeline'
recovery_target_action = promote
END
chown -R postgres: .

PATH=/usr/lib/postgresql/$(cat server/PG_VERSION)/bin:$PATH
export PGHOST=$PWD PGUSER=postgres
setpriv --reuid=postgres --regid=postgres --clear-groups postgres -D server >server.log 2>&1 &
server=$!
trap 'kill -QUIT $server 2>/dev/null || true' EXIT
until pg_isready --quiet; do
  kill -0 $server 2>/dev/null || { grep -E 'FATAL|PANIC' server.log | grep -v 'database system is' >&2; exit 1; }
  sleep 0.2
done

dump() {
  psql --no-align --tuples-only --set=ON_ERROR_STOP=1 --set=user="$1" --set=database="$2" <<'END' || return
SETTINGS_QUERY
END
  pg_dump --format=custom --compress=1 --role=postgres "$2"
}

if [ -z "${TENANTS:-}" ]; then
  dump "$TENANT_USER" "$TENANT_DATABASE"
  exit
fi
for tenant in $TENANTS; do
  # In a file, pg_dump would record offsets that count the header too.
  if dump "${tenant%:*}" "${tenant#*:}" 2>tenant.log | cat >tenant.dump; then
    echo "dump $(stat --format=%s tenant.dump)"
    cat tenant.dump
  else
    echo "failed the replayed server cannot dump it: $(tail --bytes=1000 tenant.log | tr -c '[:print:]' ' ')"
  fi
done
