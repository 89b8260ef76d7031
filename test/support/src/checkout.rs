//! Finds the checkout's files at run time. A crate that used `env!` for this would be compiled again in each checkout, and so
//! would all crates that use it.

use std::path::PathBuf;

/// Returns the folder of the images' recipes.
pub fn images_dir() -> PathBuf {
    path("images")
}

/// Returns the absolute form of a path that starts at the top of the checkout.
///
/// # Panics
///
/// If the working directory is outside of the checkout. Cargo starts tests in the folder of their package.
pub fn path(relative: &str) -> PathBuf {
    let working_dir = std::env::current_dir().expect("the working directory exists");
    let root = working_dir.ancestors().find(|dir| dir.join("Cargo.lock").exists());
    root.expect("tests run inside the checkout").join(relative)
}

/// Returns the path of a program that Cargo has built with this test.
///
/// # Panics
///
/// If the test does not lie in a folder of Cargo's, such as `target/debug/build/PACKAGE/HASH/out`.
pub fn program(name: &str) -> PathBuf {
    profile_dir().join(name)
}

/// Returns the path of the static `flynn-init` that `script/lib/build.sh` has built.
///
/// # Panics
///
/// Like [`program`].
pub fn static_init() -> PathBuf {
    profile_dir().with_file_name("programs").join("flynn-init")
}

/// Returns the folder of the profile with which this test was built, such as `target/debug`.
fn profile_dir() -> PathBuf {
    let test = std::env::current_exe().expect("the test has a file");
    test.ancestors().nth(5).expect("the test lies in a target folder").to_owned()
}
