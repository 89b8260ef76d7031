//! Event streams: stored events, then live ones, without gaps.

mod feed;
mod stream;

pub(crate) use feed::Feed;
pub(crate) use stream::{live, resumed};

use flynn_types::access::WithAuthor;

use crate::store::AppUuid;

/// Which events a reader wants.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pub(crate) app_id: Option<AppUuid>,
    /// Limits stored events. Apps come and go during a stream, so its reader checks each live event itself.
    pub(crate) visible_apps: Option<Vec<AppUuid>>,
    /// All when empty.
    pub(crate) kinds: Vec<String>,
    pub(crate) object_id: Option<String>,
}

impl Filter {
    pub(crate) fn of_kinds(kinds: &[flynn_types::controller::EventType]) -> Self {
        Self { kinds: kinds.iter().map(|kind| kind.as_str().to_owned()).collect(), ..Self::default() }
    }

    fn matches(&self, event: &StoredEvent) -> bool {
        self.app_id.is_none_or(|id| event.app_id == Some(id))
            && (self.kinds.is_empty() || self.kinds.contains(&event.kind))
            && self.object_id.as_ref().is_none_or(|id| *id == event.object_id)
    }
}

/// An event as it is stored.
#[derive(Clone, Debug)]
pub(crate) struct StoredEvent {
    pub(crate) id: i64,
    pub(crate) app_id: Option<AppUuid>,
    pub(crate) kind: String,
    pub(crate) object_id: String,
    /// The event as clients get it.
    pub(crate) event: WithAuthor<flynn_types::controller::Event>,
}

impl StoredEvent {
    /// The object that the event carries, if it can be read.
    pub(crate) fn data<T: serde::de::DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_str(self.event.object.data.as_ref()?.get()).ok()
    }
}
