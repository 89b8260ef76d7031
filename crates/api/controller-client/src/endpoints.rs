//! Where controllers are, for those who go on with another one when theirs is gone.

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

/// The controllers that are known, as they come and go.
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

    /// One of those that are known, another one than `last` if there is. Waits until there is one; `None` when there
    /// never will be.
    pub async fn choose(known: &mut Endpoints, last: Option<&Self>) -> Option<Self> {
        let known = known.wait_for(|endpoints| !endpoints.is_empty()).await.ok()?;
        let others: Vec<&Self> = known.iter().filter(|endpoint| Some(*endpoint) != last).collect();
        others.choose(&mut rand::rng()).copied().or(known.first()).cloned()
    }

    /// Ends when other controllers are known, and this one is not any more. That nobody is known says nothing.
    pub async fn gone(&self, known: &mut Endpoints) {
        if known.wait_for(|known| !known.is_empty() && !known.contains(self)).await.is_err() {
            std::future::pending().await
        }
    }
}

/// Without the key.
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
        let (told, mut known) = watch::channel(vec![one.clone()]);
        assert_eq!(Endpoint::choose(&mut known, Some(&one)).await, Some(one.clone()));
        told.send_replace(vec![one.clone(), two.clone()]);
        for _ in 0..20 {
            assert_eq!(Endpoint::choose(&mut known, Some(&one)).await, Some(two.clone()));
        }
        told.send_replace(Vec::new());
        drop(told);
        assert_eq!(Endpoint::choose(&mut known, None).await, None, "nobody tells any more");
    }
}
