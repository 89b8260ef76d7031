# Lets a checkout reuse a crate that another checkout has compiled from the same inputs. script/lib/rustc sources this file.
#
# Cargo cannot do that, because it compares times of modification. sccache keeps neither programs nor tests.
#
# The inputs are the compiler's arguments, the crates that they name, and the files and variables that the compiler lists in its
# dependency file. A crate that reads the path of its checkout with `env!` is therefore compiled again. So is one that had a warning.
# Each crate has one entry, which its next compilation replaces.

compile_cache=${XDG_CACHE_HOME:-$HOME/.cache}/flynn/crates

# Replaces the folders of this checkout in standard input by placeholders.
without_folders() {
  local text
  text=$(cat)
  text=${text//"$profile_dir/"/@PROFILE@/}
  printf '%s\n' "${text//"$PWD/"/@ROOT@/}"
}

with_folders() {
  local text
  text=$(cat)
  text=${text//@PROFILE@/"$profile_dir"}
  printf '%s\n' "${text//@ROOT@/"$PWD"}"
}

# The dependency file has an empty rule for each source.
list_sources() { sed -n '/^#/d; s/\\ / /g; s/:$//p' "$1"; }

# Prints what the dependency file leaves out: a new file of Clippy's settings, and the linker with its libraries.
describe_unlisted_inputs() { # COMMAND...
  local dir argument
  dir=$CARGO_MANIFEST_DIR
  while [[ $dir == "$PWD"/* ]]; do
    cat "$dir"/{,.}clippy.toml || true
    dir=${dir%/*}
  done

  if [[ " $* " == *" --crate-type lib "* ]]; then return 0; fi
  for argument in "$@"; do
    if [[ $argument == native=* ]]; then cksum "${argument#*=}"/*.a || true; fi
  done
  cksum "$(command -v cc)" "$(command -v ld.lld)" "$(cc -print-file-name=libc.a)" || true
}

# Prints a digest of the present inputs. Fails if one of them is missing.
input_digest() { # DEPENDENCY_FILE COMMAND...
  local dependency_file=$1 name
  shift
  {
    {
      # Cargo does not compile a crate again for another format of messages, so such an entry would never be replaced.
      printf '%s\n' "$@" | grep -vE '^--(diagnostic-width|json)='
      list_sources "$dependency_file" | xargs --delimiter='\n' sha256sum || exit
      if [ ${#crate_files[@]} != 0 ]; then cksum "${crate_files[@]}"; fi || exit
      describe_unlisted_inputs "$@"
    } | without_folders || exit

    # These values end up in the code, so they keep their folders.
    for name in $(sed -n 's/^# env-dep:\([^=]*\).*/\1/p' "$dependency_file") "${!CARGO_PKG_@}"; do
      echo "$name=$(printenv "$name" || echo '(unset)')"
    done
  } | sha256sum
}

# Prints the compiler's report of the dependencies that the crate does not use, from which Cargo makes its own warnings.
restore_crate() ( # COMMAND...
  [ -d "$entry" ] && exec 9>"$entry.lock" && flock 9 || return
  with_folders <"$entry/dependencies" >"$out_dir/$unit.d" || return
  digest=$(input_digest "$out_dir/$unit.d" "$@") && [ "$digest" = "$(cat "$entry/digest")" ] || return

  (cd "$entry/files" && cksum -- * | cmp -s - ../checksums) || return
  cp --remove-destination "$entry"/files/* "$out_dir" && touch "$entry" && cat "$entry/messages"
)

save_crate() ( # START_FILE MESSAGES_FILE COMMAND...
  start_file=$1 messages_file=$2
  shift 2
  digest=$(input_digest "$out_dir/$unit.d" "$@") || return
  # The compiler may have read an earlier version of a file that was saved meanwhile.
  while IFS= read -r source; do
    [ "$source" -ot "$start_file" ] || return
  done < <(list_sources "$out_dir/$unit.d")

  mkdir -p "$compile_cache" && exec 9>"$entry.lock" && flock 9 || return
  rm -rf "$entry" && mkdir -p "$entry/files" || return
  for file in "$unit" "lib$unit".{rlib,rmeta,so}; do
    if [ -f "$out_dir/$file" ]; then cp "$out_dir/$file" "$entry/files" || return; fi
  done

  # The digest comes last, so an interrupted entry never matches.
  (cd "$entry/files" && cksum -- * >../checksums) &&
    without_folders <"$out_dir/$unit.d" >"$entry/dependencies" &&
    sed -n '/"$message_type":"unused_extern"/p' "$messages_file" >"$entry/messages" &&
    echo "$digest" >"$entry/digest"
)

# Sets out_dir, profile_dir, unit, entry and crate_files from the compiler's arguments.
read_arguments() { # COMMAND...
  local previous='' argument name='' suffix='' file
  out_dir='' crate_files=()
  for argument in "$@"; do
    case "$previous $argument" in
      '--crate-name '*) name=$argument ;;
      '--out-dir '*) out_dir=$argument ;;
      '-C extra-filename='*) suffix=${argument#*=} ;;
      # A crate's metadata has a hash of all its code, and of all crates below it.
      # A library that is also built for C, as boringtun is, has its metadata only inside the archive.
      '--extern '*=*)
        file=${argument#*=}
        if [ -e "${file/%.rlib/.rmeta}" ]; then file=${file/%.rlib/.rmeta}; fi
        crate_files+=("$file")
        ;;
    esac
    previous=$argument
  done

  # The output goes to PROFILE/build/PACKAGE/HASH/out. The hash depends on the compiler's version.
  unit=$name$suffix
  profile_dir=${out_dir%/build/*}
  file=${out_dir%/out}
  entry=$compile_cache/$name-${file##*/}
}

# Runs the compiler, unless the cache has its result. A cache that cannot be read or written fails no build.
compile_with_cache() { # COMMAND...
  read_arguments "$@"
  # Cargo also asks the compiler for its version. Incremental builds have a cache of their own.
  if [ -z "$out_dir" ] || [[ " $* " == *" incremental="* ]]; then exec "$@"; fi

  # Cargo and Clippy name files by their physical paths.
  cd -P . || return
  if messages=$(restore_crate "$@" 2>/dev/null); then
    if [ -n "$messages" ]; then echo "$messages" >&2; fi
    return
  fi

  scratch=$(mktemp -d -p "$out_dir")
  trap 'rm -rf "$scratch"' EXIT
  touch "$scratch/start"
  "$@" 2>&1 | tee "$scratch/messages" >&2 || return

  if ! grep -qvE '"\$message_type":"(artifact|unused_extern)"' "$scratch/messages"; then
    save_crate "$scratch/start" "$scratch/messages" "$@" 2>/dev/null || true
  fi
}

# Another compiler or library gives a crate another entry, and leaves the earlier one unused.
remove_unused_crates() {
  find "$compile_cache" -mindepth 1 -maxdepth 1 -mtime +2 -exec rm -rf {} + 2>/dev/null || true
}
