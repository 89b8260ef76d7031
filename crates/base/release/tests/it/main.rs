//! Downloads from repositories that the reference implementation of TUF has made.

mod downloads;
mod fixture;
mod metadata;
