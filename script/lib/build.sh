# The one way in which scripts compile for development, so that no script compiles again what another has compiled.
# Scripts source this file from the repository's root, after script/setup.

if [ -f "$HOME/.cargo/env" ]; then . "$HOME/.cargo/env"; fi
target=${CARGO_TARGET_DIR:-$PWD/target}
# Cargo hashes this path into the names of files and symbols. Checkouts can share compiled crates only if it is the same in all.
compiler=/proc/self/cwd/script/lib/rustc
. script/lib/dashboard.sh

dev_cargo() (
  # The compiler is faster when its allocator uses huge pages. Tests do not get this setting, which Valkey would also obey.
  case $1 in build | check) export MALLOC_CONF=thp:always,metadata_thp:always ;; esac
  RUSTC_WORKSPACE_WRAPPER=$compiler exec cargo "$@"
)

# Like `cargo build`, but fails after a warning. Cargo repeats the warnings of crates that it need not compile again.
build_without_warnings() {
  local output
  output=$(dev_cargo build --quiet "$@" 2>&1) || { echo "$output" >&2; return 1; }
  if grep -q '^warning' <<<"$output"; then echo "$output" >&2; return 1; fi
}

# Builds all programs, and copies the two that run in containers to target/programs. There, a plain `cargo build` cannot
# replace the static flynn-init by a dynamic one. Also builds the dashboard, which the image flynn-system needs.
build_programs() {
  local program
  build_dashboard || return
  dev_cargo build --quiet --workspace --bins --examples || return
  mkdir -p "$target/programs"
  for program in flynn-init flynn-system; do
    if [ ! "$target/programs/$program" -nt "$target/debug/$program" ]; then
      strip -o "$target/programs/$program.new" "$target/debug/$program" || return
      mv "$target/programs/$program.new" "$target/programs/$program"
    fi
  done
}
