# Builds the dashboard into dashboard/dist, which images/flynn-system.toml copies. Scripts source this file.

dashboard=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../dashboard" && pwd)

# Debian's Node.js is too old for Vite. The dashboard has its own, so that other programs keep the machine's.
node_version=26.15.1
node_dir=${dashboard%/*}/.cache/node-$node_version

install_node() (
  if [ -x "$node_dir/node" ]; then return; fi
  echo "installing Node.js $node_version for the dashboard" >&2
  mkdir -p "$node_dir" && unpacked=$(mktemp -d -p "$node_dir") && cd "$unpacked" || return
  trap 'rm -rf "$unpacked"' EXIT

  # Debian's npm finds its modules only with Debian's Node.js, so npm is installed too.
  npm pack --loglevel=error "node-linux-$(node -p process.arch)@$node_version" npm@12.2.3 >/dev/null &&
    mkdir -p ../lib && tar -xf npm-*.tgz -C ../lib --strip-components=1 && ln -sf lib/bin/npm-cli.js ../npm &&
    tar -xf node-*.tgz package/bin/node && mv package/bin/node ..
)

dashboard_npm() (cd "$dashboard" && PATH=$node_dir:$PATH npm "$@")

hash_files() { find "$@" -type f -print0 | LC_ALL=C sort -z | xargs -0 sha256sum | sha256sum; }

install_dashboard_packages() (
  # Tests call this concurrently, and so does the build below.
  cd "$dashboard" && exec 9<. && flock 9 && install_node || return

  packages=$(hash_files package.json package-lock.json)
  if [ "$packages" != "$(cat node_modules/.installed 2>/dev/null)" ]; then
    dashboard_npm ci --loglevel=error >&2 || return
    echo "$packages" >node_modules/.installed
  fi
)

# Does nothing if the sources are unchanged. Prints only to stderr, because callers print paths.
build_dashboard() (
  install_dashboard_packages && cd "$dashboard" && exec 9<. && flock 9 || return

  sources=$(hash_files index.html src package*.json tsconfig.json vite.config.ts ../docs/openapi.json ! -name schema.d.ts)
  if [ ! -f dist/index.html ] || [ "$sources" != "$(cat node_modules/.built 2>/dev/null)" ]; then
    dashboard_npm run --silent build >&2 || return
    echo "$sources" >node_modules/.built
  fi
)
