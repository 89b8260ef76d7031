//! What passes between a receiver of code and the job that builds a part of its image: `flynn_types::build`, and
//!
//! | Request | Answer |
//! |---|---|
//! | `GET /dockerfile` | 200, [`Order`] |
//! | `PUT /image-layer/ID`, a tar with this SHA-256 | 200 |
//! | `POST /steps`, a number | 200; the layers so far have what this many steps of the stage have made |
//! | `PUT /files`, a tar | 200; what later parts copy |
//! | `GET /files/PART` | 200, what this one gave, as a tar |
//! | `GET /repository`, a [`Repository`](crate::Repository) as query | 200, the files of its commit, as a tar |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{BuildStage, Image};

/// What the job starts from.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Order {
    /// The text of the Dockerfile.
    pub dockerfile: String,
    /// The text of the `.dockerignore`.
    pub ignored: String,
    /// What of the Dockerfile is to be done.
    pub part: BuildStage,
    /// What the part builds on.
    pub base: Image,
    /// This many steps are done: the job's file system is what they have left.
    pub done: usize,
    /// What people have set, for the `ARG`s that the Dockerfile names, and for its secrets.
    pub variables: BTreeMap<String, String>,
}

/// Without what may be secret.
impl std::fmt::Debug for Order {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Order").field("part", &self.part).field("done", &self.done).finish_non_exhaustive()
    }
}
