//! The behaviour that all endpoints share: admission, and the refusal of invalid input.

#![forbid(unsafe_code)]

mod admission;
mod inputs;
