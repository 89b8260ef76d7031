//! The API between the receiver and the job that builds a stage. It extends `flynn_types::build`:
//!
//! | Request | Response |
//! |---|---|
//! | `GET /dockerfile` | 200, [`Order`] |
//! | `PUT /image-layer/ID`, a tar with this SHA-256 | 200 |
//! | `POST /steps`, a number | 200; the layers so far are the result of this many steps |
//! | `PUT /files`, a tar | 200; the outputs that later stages copy |
//! | `GET /files/STAGE` | 200, that stage's outputs as a tar |
//! | `GET /repository`, a [`Repository`](crate::Repository) as query | 200, the files of its commit, as a tar |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{BuildStage, Image};

/// The inputs of a stage's job.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Order {
    /// The text of the Dockerfile.
    pub dockerfile: String,
    /// The text of the `.dockerignore`.
    pub ignored: String,
    /// The stage to build.
    #[serde(rename = "part")]
    pub stage: BuildStage,
    /// The stage's base image.
    pub base: Image,
    /// The number of cached steps, whose result is the job's file system.
    pub done: usize,
    /// The app's environment variables, for `ARG`s and secret mounts.
    pub variables: BTreeMap<String, String>,
}

/// Omits fields that may hold secrets.
impl std::fmt::Debug for Order {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Order").field("stage", &self.stage).field("done", &self.done).finish_non_exhaustive()
    }
}
