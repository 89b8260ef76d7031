# shellcheck shell=bash
# Runs one server of a chain of three, as an administrator would set it up. $1 is the provider, $2 the place in the chain from 1,
# $3 the address of the server before it, and $4 PostgreSQL's shared_buffers. User, password and database are all "bench".
set -e
place=$2 upstream=$3 buffers=$4
chmod 777 /data
cd /data

run_postgres() {
  tool() { runuser -u postgres -- "/usr/lib/postgresql/17/bin/$1" "${@:2}"; }
  if [ "$place" = 1 ]; then
    tool initdb --data-checksums --username=bench db
    echo 'CREATE DATABASE bench' | tool postgres --single -D db postgres
    echo 'host all,replication all all trust' >>db/pg_hba.conf
  else
    tool pg_basebackup -R -c fast -h "$upstream" -U bench -D db
  fi
  tool postgres -D db -k '' -h 0.0.0.0 -c 'synchronous_standby_names=*' -c "shared_buffers=$buffers"
}

run_redis() {
  valkey-server --appendonly yes --save '' --requirepass bench --masterauth bench ${upstream:+--replicaof "$upstream" 6379}
}

run_mysql() {
  mkdir db
  server=(mariadbd --no-defaults --user=root --datadir=/data/db --socket=/data/socket)
  {
    echo "CREATE DATABASE bench; CREATE DATABASE mysql; USE mysql; SET @auth_root_socket = 'root';" | sed 's/; /;\n/g'
    cat /usr/share/mariadb/mariadb_system_tables{,_data}.sql
    printf '%s\n' 'FLUSH PRIVILEGES;' "GRANT ALL ON *.* TO bench IDENTIFIED BY 'bench';"
  } | "${server[@]}" --bootstrap

  if [ "$place" = 1 ]; then
    echo 'SET GLOBAL rpl_semi_sync_master_enabled = ON;'
  else
    printf '%s\n' "CHANGE MASTER TO MASTER_HOST='$upstream', MASTER_USER='bench', MASTER_PASSWORD='bench', MASTER_SSL=0;" 'START SLAVE;'
  fi >start.sql
  "${server[@]}" --init-file=/data/start.sql --server-id="$place" --skip-name-resolve --log-bin --log-slave-updates --binlog-format=ROW \
    --sync-binlog=1 --sync-relay-log=1 --rpl-semi-sync-slave-enabled --rpl-semi-sync-master-wait-point=AFTER_SYNC \
    --rpl-semi-sync-master-timeout=86400000
}

"run_$1"
