#!/usr/bin/env bash
set -euo pipefail

# With an empty token, everyone could run code.
: "${JUPYTER_TOKEN:?}"

# Jupyter keeps its settings and the key of its cookies in the home folder.
export HOME=/data SHELL=/bin/bash
mkdir -p /data/notebooks
exec jupyter lab --no-browser --ip=0.0.0.0 --port="$PORT" --ServerApp.root_dir=/data/notebooks --ServerApp.trust_xheaders=True
