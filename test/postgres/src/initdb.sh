# Makes the data directory that all servers of tests copy.
# Arguments: directory of the programs, directory for the result, superuser, command that changes to the server's account.
programs=$1 result=$2 user=$3
shift 3

# The server's account may not enter the user's cache.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 777 "$work"
cd "$work"

# Small log segments are quicker to copy, and fit the small disks of some tests.
LC_ALL=C.UTF-8 "$@" "$programs/initdb" --pgdata=data --username="$user" --auth=trust --encoding=UTF8 --wal-segsize=1 \
  --no-sync --no-instructions
tar --create --file="$result/data.tar" --directory=data .
chmod 644 "$result/data.tar"
