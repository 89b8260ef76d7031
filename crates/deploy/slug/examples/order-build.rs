//! `order-build FOLDER STORE [NAME=VALUE...]`: acts as the receiver of one build, for `script/test-buildpacks`.
//!
//! Prints its URL and serves until the file `ended` appears in the store, because the job may still await a response.
//! Then prints the result as JSON, if there is one. Layers go to `STORE/ID.squashfs`. The next build reads
//! `STORE/cache` and `STORE/result.json`, which the caller must write. `STACK` names the stack.

#[path = "../tests/it/receiver.rs"]
mod receiver;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use flynn_types::build::{BuildOrder, BuildResult};
use receiver::Receiver;

#[tokio::main]
async fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let (Some(dir), Some(store)) = (arguments.next(), arguments.next()) else {
        let _ = writeln!(std::io::stderr(), "usage: order-build FOLDER STORE [NAME=VALUE...]");
        return ExitCode::from(2);
    };
    let pair = |pair: String| pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut env: BTreeMap<String, String> = arguments.filter_map(pair).collect();
    let last = std::fs::read(Path::new(&store).join("result.json")).ok();
    let last: Option<BuildResult> = last.and_then(|text| serde_json::from_slice(&text).ok());
    let order = BuildOrder {
        layers: last.map(|result| result.layers).unwrap_or_default(),
        app_name: "example".into(),
        stack: std::env::var("STACK").unwrap_or_else(|_| "debian-13".into()),
        buildpack_url: env.remove("BUILDPACK_URL").unwrap_or_default(),
        env,
        ..BuildOrder::default()
    };
    let receiver = Receiver::start(order, Path::new(&dir), Path::new(&store)).await;
    let _ = writeln!(std::io::stdout(), "{}", receiver.url);
    let ended = Path::new(&store).join("ended");
    while !ended.exists() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    receiver.cancelled.cancel();
    let Some(result) = receiver.result() else { return ExitCode::FAILURE };
    let _ = writeln!(std::io::stdout(), "{}", serde_json::to_string(&result).unwrap_or_default());
    ExitCode::SUCCESS
}
