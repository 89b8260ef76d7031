# Starts a server and removes everything when stdin closes, which happens when the test process exits.
# Arguments: directory of the programs, directory for data and socket. Descriptor 3 has the archive of the data.
trap '' HUP INT TERM
exec >"$2/log" 2>&1
export LC_ALL=C.UTF-8
if mkdir -m 700 "$2/data" && tar --extract --touch --record-size=256K --directory="$2/data" <&3; then
  # Durability is not what is tested: a crash of the machine may lose it all.
  "$1/postgres" -D "$2/data" -k "$2" -c listen_addresses= -c fsync=off -c full_page_writes=off -c max_connections=200 \
    -c shared_buffers=32MB -c max_wal_size=256MB -c wal_init_zero=off -c default_toast_compression=lz4 &
  server=$!
else
  touch "$2/failed"
fi
cat
if [ -n "${server:-}" ]; then
  kill -QUIT "$server"
  wait "$server"
fi
cd /
rm -rf "$2"
