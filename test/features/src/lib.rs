//! This package has no code. It depends on every outside library of the workspace.
//!
//! Cargo enables the features that the selected packages need, so `cargo test --package X` would compile many libraries
//! again with fewer features. `script/check` also selects this package, and thereby reuses what `script/test` compiled.

#![forbid(unsafe_code)]
