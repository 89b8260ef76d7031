//! Automatic certificates and pending challenges, from an engine that follows a store.

use std::sync::Arc;

use flynn_acme::View;
use tokio::sync::watch;

use super::{Change, Changes};

/// Sends the current view and every update, until the router or the engine stops.
pub async fn follow(mut view: watch::Receiver<Arc<View>>, changes: Changes) {
    loop {
        let now = Arc::clone(&view.borrow_and_update());
        if changes.send(Change::Acme(now)).await.is_err() || view.changed().await.is_err() {
            return;
        }
    }
}
