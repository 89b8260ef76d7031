#!/usr/bin/env bash
set -euo pipefail

if [ ! -f /data/wiki/tiddlywiki.info ]; then tiddlywiki /data/wiki --init server; fi

# With an empty password, the wiki would be open to everyone.
exec tiddlywiki /data/wiki --listen host=0.0.0.0 port="$PORT" gzip=yes username=admin password="${ADMIN_PASSWORD:?}"
