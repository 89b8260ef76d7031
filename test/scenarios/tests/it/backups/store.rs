//! A bucket behind a proxy, which lets a test step in just before a backup is read back.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};

use flynn_scenarios::forward_port;
use flynn_scenarios::{CHANGE_TIMEOUT, Platform};
use flynn_test_buckets::{Bucket, CloudProvider};

use crate::users_push_code::Repository;

/// Gets the path of the object. The request waits until the sender beside it is dropped.
type Trap = mpsc::Sender<(String, mpsc::Sender<()>)>;

pub(super) struct Store {
    bucket: Bucket,
    proxy_port: u16,
    trap: Mutex<Option<Trap>>,
    pub(super) is_down: AtomicBool,
}

impl Store {
    pub(super) fn start() -> Arc<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let (bucket, proxy_port) =
            (Bucket::create(CloudProvider::S3, "backups"), listener.local_addr().unwrap().port());
        let store = Arc::new(Self { bucket, proxy_port, trap: Mutex::default(), is_down: AtomicBool::default() });

        let shared = store.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let store = shared.clone();
                std::thread::spawn(move || store.relay(client));
            }
        });
        store
    }

    fn relay(&self, mut client: TcpStream) -> io::Result<()> {
        let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, self.bucket.port()))?;
        let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
        std::thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write)));

        let mut buffer = vec![0; 64 << 10];
        loop {
            let length = client.read(&mut buffer)?;
            if length == 0 || self.is_down.load(Ordering::Relaxed) {
                return server.shutdown(Shutdown::Both);
            }
            if let Some(rest) = buffer[..length].strip_prefix(b"HEAD ") {
                let (trap, (release, released)) = (self.trap.lock().unwrap().take(), mpsc::channel());
                let path = String::from_utf8_lossy(rest).split(' ').next().unwrap().to_owned();
                trap.map(|trap| trap.send((path, release))).transpose().unwrap();
                released.recv().unwrap_err();
            }
            server.write_all(&buffer[..length])?;
        }
    }

    /// Makes the bucket reachable from a cluster, and returns the line that exports its credentials.
    pub(super) fn credentials_for(&self, platform: &Platform) -> String {
        let address = forward_port(&platform.cluster.host(0), 9900, self.proxy_port);
        format!("export AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret S3_ENDPOINT=http://{address}\n")
    }

    pub(super) fn delete(&self, name: &str) {
        self.request(name, &["-X", "DELETE"]);
    }

    pub(super) fn overwrite(&self, name: &str, text: &str) {
        self.request(name, &["-X", "PUT", "-H", "Content-Type: text/plain", "--data-binary", text]);
    }

    fn request(&self, name: &str, options: &[&str]) {
        let url = format!("{}/{}/{name}", self.bucket.endpoint(self.bucket.port()), self.bucket.name);
        let mut curl = std::process::Command::new("curl");
        curl.args(["-fsS", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "id:secret", &url]).args(options);
        assert!(curl.status().unwrap().success());
    }

    /// Makes a backup, and calls `fault` with its URL before the proof. Returns the output of the command, which must fail.
    pub(super) fn back_up_with(&self, shell: &Repository<'_>, fault: impl FnOnce(&str)) -> String {
        let (trap, trapped) = mpsc::channel();
        *self.trap.lock().unwrap() = Some(trap);
        std::thread::scope(|scope| {
            let command = scope.spawn(|| shell.refused("flynn backup run"));
            let (path, release) = trapped.recv_timeout(CHANGE_TIMEOUT).unwrap();
            fault(&format!("{}{path}", self.bucket.endpoint(self.bucket.port())));
            drop(release);
            command.join().unwrap()
        })
    }
}
