//! Controller addresses, for clients that fail over between them.

use std::fmt;

use rand::seq::IndexedRandom as _;
use tokio::sync::watch;

use crate::Client;

/// A controller and one of its keys.
#[derive(Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub url: String,
    key: String,
}

/// The current list of controllers.
pub type Endpoints = watch::Receiver<Vec<Endpoint>>;

impl Endpoint {
    /// A controller, such as `http://10.0.0.1:3000`.
    pub fn new(url: &str, key: &str) -> Self {
        Self { url: url.to_owned(), key: key.to_owned() }
    }

    /// A client of it.
    pub fn client(&self) -> Client {
        Client::new(&self.url, &self.key)
    }

    /// Picks a controller, other than `last` if possible. Waits until there is one. Returns `None` if the list's sender
    /// is dropped.
    pub async fn choose(endpoints: &mut Endpoints, last: Option<&Self>) -> Option<Self> {
        let endpoints = endpoints.wait_for(|endpoints| !endpoints.is_empty()).await.ok()?;
        let others: Vec<&Self> = endpoints.iter().filter(|endpoint| Some(*endpoint) != last).collect();
        others.choose(&mut rand::rng()).copied().or(endpoints.first()).cloned()
    }

    /// Waits until this controller is removed from the list. An empty list does not count, because discovery may be
    /// down.
    pub async fn wait_until_removed(&self, endpoints: &mut Endpoints) {
        if endpoints.wait_for(|endpoints| !endpoints.is_empty() && !endpoints.contains(self)).await.is_err() {
            std::future::pending().await
        }
    }

    #[deprecated = "renamed to `wait_until_removed`"]
    pub async fn gone(&self, endpoints: &mut Endpoints) {
        self.wait_until_removed(endpoints).await
    }
}

/// Omits the key.
impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("url", &self.url).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn another_controller_is_chosen_if_there_is_one() {
        let [one, two] = ["http://a", "http://b"].map(|url| Endpoint::new(url, "secret"));
        assert!(!format!("{one:?}").contains("secret"));
        let (sender, mut endpoints) = watch::channel(vec![one.clone()]);
        assert_eq!(Endpoint::choose(&mut endpoints, Some(&one)).await, Some(one.clone()));
        sender.send_replace(vec![one.clone(), two.clone()]);
        for _ in 0..20 {
            assert_eq!(Endpoint::choose(&mut endpoints, Some(&one)).await, Some(two.clone()));
        }
        sender.send_replace(Vec::new());
        drop(sender);
        assert_eq!(Endpoint::choose(&mut endpoints, None).await, None, "the sender has closed");
    }
}
