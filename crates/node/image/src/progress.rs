//! Progress events of image builds.

/// Receives each event on the building thread.
pub trait Progress: Send + Sync {
    fn event(&self, event: Event<'_>);
}

/// A step of a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event<'a> {
    /// An image's build starts. Bases come first.
    Image { name: &'a str, layers: usize },
    /// A layer was built before from the same inputs. `layer` counts from 1.
    Cached { image: &'a str, layer: usize, id: &'a str },
    /// A one-line description of the current step.
    Step { image: &'a str, layer: usize, operation: &'a str },
    /// A layer is done.
    Built { image: &'a str, layer: usize, id: &'a str, size_bytes: u64 },
}

/// Ignores all events.
#[derive(Clone, Copy, Debug, Default)]
pub struct Silent;

impl Progress for Silent {
    fn event(&self, _: Event<'_>) {}
}
