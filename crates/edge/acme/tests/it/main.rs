//! Cases that Pebble does not cover: rate limits and suggested renewal windows.

mod authority;
mod limits;
mod renewal;
