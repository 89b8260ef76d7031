# Keeps the compiled outside libraries in the user's cache, beside the images. script/test sources this file.
#
# They are about half of a clean build, and are the same in every clone and work tree. Cargo still checks each library, and compiles
# it again if it is out of date. compile-cache.sh keeps Flynn's own crates.

dependency_cache=${XDG_CACHE_HOME:-$HOME/.cache}/flynn/dependencies.tar.zst

# Fills a target folder in which nothing has been compiled yet.
restore_dependencies() { # TARGET
  local unpacked=$1/debug.restoring
  if [ -e "$1/debug" ] || [ ! -f "$dependency_cache" ]; then return; fi

  # Cargo would trust a file that an interruption has cut off, so the folder gets its name last.
  rm -rf "$unpacked"
  mkdir -p "$unpacked"
  if tar --zstd -xf "$dependency_cache" -C "$unpacked"; then
    mv -T "$unpacked" "$1/debug"
    echo "reusing the compiled libraries in $dependency_cache"
  else
    echo "removing the damaged $dependency_cache, and compiling the libraries instead" >&2
    rm -rf "$unpacked" "$dependency_cache"
  fi
}

# Reads Cargo's JSON messages, and prints the folders of the outside libraries below that of the profile. Only the libraries of
# that build are listed, so the cache does not grow with each update of a library or of the compiler.
list_dependency_folders() {
  grep -F '"package_id":"registry+' | grep -oE 'build/[^/"]+/[0-9a-f]{16}\b' | sort -u
}

# Replaces the cache with the libraries of a successful build, whose JSON messages are on standard input.
save_dependencies() ( # TARGET
  cd "$1/debug" && folders=$(list_dependency_folders) || return
  if [ -f "$dependency_cache" ] && [ "$folders" = "$(cat "$dependency_cache.list" 2>/dev/null)" ]; then return; fi

  mkdir -p "${dependency_cache%/*}" && partial=$(mktemp "$dependency_cache.XXXXXX") || return
  trap 'rm -f "$partial"' EXIT
  # Cargo compares times of modification, and only this format keeps their fractions of a second. zstd adds a checksum.
  tar --format=posix --zstd -cf "$partial" --files-from=- <<<"$folders" &&
    mv "$partial" "$dependency_cache" &&
    echo "$folders" >"$dependency_cache.list"
)
