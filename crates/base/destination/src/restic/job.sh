# Runs one task of restic. The arguments are an empty directory, the name of a function below, and its arguments.
set -euo pipefail
cd "$1"
shift

read -r RESTIC_REPOSITORY RESTIC_REST_USERNAME RESTIC_REST_PASSWORD RESTIC_PASSWORD
export RESTIC_REPOSITORY RESTIC_REST_USERNAME RESTIC_REST_PASSWORD RESTIC_PASSWORD
export TMPDIR=$PWD/tmp RESTIC_CACHE_DIR=$PWD/cache NO_PROXY='*' no_proxy='*'
mkdir "$TMPDIR"

# The exit statuses of restic.
FAILED=1 NO_REPOSITORY=10 LOCKED=11 WRONG_PASSWORD=12
TAR_OPTIONS_OF_VOLUMES=(--numeric-owner --xattrs '--xattrs-include=*')

# restic would wait 15 minutes for a controller that has died, and the next backup needs the room of this job.
end_with_controller() {
  local address=${RESTIC_REPOSITORY#rest:http://} failures=0
  address=${address%/}
  while [ "$failures" -lt 3 ]; do
    sleep 5
    if timeout 10 bash -c ": </dev/tcp/${address%:*}/${address##*:}"; then failures=0; else failures=$((failures + 1)); fi
  done
  kill -KILL $$
}
end_with_controller </dev/null >/dev/null 2>&1 &
trap "kill $!" EXIT

# The controller holds one object in memory for each connection.
restic() {
  command restic --quiet --option rest.connections=3 "$@"
}

# Runs a command of restic. If it finds the repository at fault, prints the reason, and ends the job with success.
reporting_damage() {
  local status=0
  restic "$@" >messages 2>&1 || status=$?
  case $status in
    0) ;;
    "$FAILED" | "$NO_REPOSITORY" | "$WRONG_PASSWORD")
      echo "restic $1: $(head -c 500 messages)"
      exit 0
      ;;
    *)
      cat messages >&2
      return "$status"
      ;;
  esac
}

create() {
  restic init >&2
}

# A killed command leaves its lock behind, which restic calls stale after 30 minutes. A younger lock may belong to the job of a
# controller that does not know yet that it was deposed. Only the lock of a prune keeps a backup waiting.
prepare() {
  local deadline=$((SECONDS + 35 * 60)) status
  while true; do
    reporting_damage unlock
    status=0
    reporting_damage cat config || status=$?
    [ "$status" = 0 ] && break
    [ "$status" = "$LOCKED" ] && [ "$SECONDS" -lt "$deadline" ] || exit "$status"
    sleep 20
  done
  reporting_damage check --no-lock
}

# Every unpacked file is new, so a comparison with the last snapshot would save nothing.
save() {
  mkdir files
  tar --extract --directory files --warning=no-timestamp "${TAR_OPTIONS_OF_VOLUMES[@]}"
  restic backup --json --force --host flynn --tag "$1" files
  # The next volume needs the room at once, and the host deletes the directory later.
  rm -rf files
}

prove() {
  reporting_damage check --no-lock --read-data
}

# A reader takes no lock, so that it needs no right to write. If a prune moves data meanwhile, the second attempt finds it.
restore() {
  local arguments=(restore --no-lock --sparse --target "$2" -- "$1")
  restic "${arguments[@]}" >&2 || restic "${arguments[@]}" >&2
  sync --file-system "$2/files"
}

# `restic dump` would lose hard links, holes and special files.
export_tar() {
  restore "$1" .
  tar --create --directory files --format=posix --sparse "${TAR_OPTIONS_OF_VOLUMES[@]}" .
  rm -rf files
}

# A tag also finds the snapshot of a backup that was killed before it could record the id.
forget() {
  reporting_damage unlock
  reporting_damage forget --unsafe-allow-remove-all "${@/#/--tag=}"
  # The next backup waits meanwhile, and a later prune does the rest.
  reporting_damage prune --max-repack-size 5G
}

"$@"
