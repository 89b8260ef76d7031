//! Tools for `flynn cp` and `flynn port-forward`, which must also work in an image that has no other programs.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd as _;
use std::path::Path;

pub(crate) fn pack(path: &Path) -> io::Result<()> {
    flynn_file_copy::pack(path, io::BufWriter::new(raw_stdout()?)).and_then(print_warnings)
}

pub(crate) fn unpack(path: &Path, name: &OsStr) -> io::Result<()> {
    flynn_file_copy::unpack(io::stdin().lock(), path, name).and_then(print_warnings)
}

fn print_warnings(warnings: Vec<String>) -> io::Result<()> {
    warnings.into_iter().try_for_each(|warning| writeln!(io::stderr(), "Warning: {warning}."))
}

/// Joins standard input and output with a TCP connection, until the server closes it.
pub(crate) fn connect(address: &str) -> io::Result<()> {
    let mut from_server = TcpStream::connect(address)?;
    from_server.set_nodelay(true)?;
    let mut to_server = from_server.try_clone()?;
    std::thread::spawn(move || {
        let _ = relay(&mut io::stdin().lock(), &mut to_server); // the other direction reports a broken connection
        let _ = to_server.shutdown(Shutdown::Write);
    });
    relay(&mut from_server, &mut raw_stdout()?)
}

/// Trait objects keep the standard library from using splice(2), which blocks a pipe's reader while it waits for a socket.
fn relay(from: &mut dyn io::Read, to: &mut dyn io::Write) -> io::Result<()> {
    io::copy(from, to).map(drop)
}

/// Standard output without line buffering.
fn raw_stdout() -> io::Result<File> {
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}
