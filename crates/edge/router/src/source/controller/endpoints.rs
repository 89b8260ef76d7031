//! Controllers in discoverd, and the key for them.

use flynn_controller_client::Endpoint;
use flynn_discoverd_client::{Client, View};
use flynn_types::discoverd::EventKind;
use flynn_types::secret::Secret;
use tokio::sync::watch;

/// The service of controllers in discoverd.
const SERVICE: &str = "controller";

/// Publishes the controllers in discoverd until all receivers are dropped. `key` is for those without one in
/// their metadata; it is outdated after a rotation.
pub async fn locate(client: Client, key: Option<Secret>, endpoints: watch::Sender<Vec<Endpoint>>) {
    let mut watch = client.watch(SERVICE);
    let mut complete = false;
    loop {
        let event = tokio::select! {
            event = watch.next() => event,
            () = endpoints.closed() => return,
        };
        // The view is incomplete until the first replay has finished.
        complete |= event.kind == EventKind::Current;
        if complete {
            let now = endpoints_of(watch.view(), key.as_ref().map(|key| key.expose().as_str()));
            endpoints.send_if_modified(|current| {
                let is_changed = *current != now;
                *current = now;
                is_changed
            });
        }
    }
}

/// Skips instances without a key.
fn endpoints_of(view: &View, key: Option<&str>) -> Vec<Endpoint> {
    let usable = view.instances.values().filter_map(|instance| {
        let key = instance.key_for("router").or(key.map(str::to_owned))?;
        Some(Endpoint::new(&format!("http://{}", instance.addr), &key))
    });
    usable.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use flynn_types::discoverd::Instance;

    use super::*;

    #[test]
    fn keys_come_with_the_controllers_that_publish_one() {
        let meta = BTreeMap::from([("AUTH_KEY".to_owned(), "k".to_owned())]);
        let [with, without] = [("10.0.0.1:3000", meta), ("10.0.0.2:3000", BTreeMap::new())]
            .map(|(address, meta)| Instance::new("http", address, meta));
        let instances = [&with, &without].map(|instance| (instance.id.clone(), instance.clone())).into();
        let view = View { instances, ..View::default() };
        assert_eq!(endpoints_of(&view, None), [Endpoint::new("http://10.0.0.1:3000", "k")]);
        let both = [Endpoint::new("http://10.0.0.1:3000", "k"), Endpoint::new("http://10.0.0.2:3000", "g")];
        assert_eq!(endpoints_of(&view, Some("g")), both);
    }
}
