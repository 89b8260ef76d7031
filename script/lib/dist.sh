# Builds the programs of a release into target/dist. script/bench measures the same files. Scripts source this file.

if [ -f "$HOME/.cargo/env" ]; then . "$HOME/.cargo/env"; fi

# The whole workspace is selected, so that the libraries have the same features whichever programs are added.
build_dist() { # [CARGO TARGET...]
  cargo build --locked --profile dist --workspace --bin={flynn,flynn-host,flynn-system,flynn-publish} --example=build-image "$@"
}
