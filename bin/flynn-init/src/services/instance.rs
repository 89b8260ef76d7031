//! One registered port: registration, heartbeats, deregistration.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use flynn_types::discoverd;
use flynn_types::host::{Port, Service};
use flynn_types::init::InitConfig;
use tokio::sync::watch;

use super::discoverd::Discoverd;
use crate::log::{self, Level};

/// Environment variables of the job that become metadata of its instances.
const METADATA_KEYS: [&str; 5] =
    ["FLYNN_APP_ID", "FLYNN_APP_NAME", "FLYNN_RELEASE_ID", "FLYNN_PROCESS_TYPE", "FLYNN_JOB_ID"];
/// Between a failed registration, creation or deregistration and the next attempt.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Instance {
    service: String,
    create: bool,
    instance: discoverd::Instance,
    discoverd: Rc<Discoverd>,
    /// A registration was sent. It may have taken effect even if the request failed.
    maybe_registered: bool,
}

impl Instance {
    pub(super) fn new(config: &InitConfig, port: &Port, service: &Service, discoverd: Rc<Discoverd>) -> Self {
        let meta: BTreeMap<_, _> = METADATA_KEYS
            .iter()
            .filter_map(|key| {
                Some(((*key).to_owned(), config.env.get(*key).filter(|value| !value.is_empty())?.clone()))
            })
            .collect();
        let proto = if port.proto.is_empty() { "tcp" } else { &port.proto };
        Self {
            service: service.name.clone(),
            create: service.create,
            instance: discoverd::Instance::new(proto, &super::address(config, port), meta),
            discoverd,
            maybe_registered: false,
        }
    }

    /// Keeps the instance registered while `up` is true, until `deregister` becomes true.
    pub(super) async fn run(mut self, mut up: watch::Receiver<bool>, mut deregister: watch::Receiver<bool>) {
        let mut deregistering = deregister.clone();
        tokio::select! {
            // Checked first, so that no registration starts after deregistration was requested.
            biased;
            _ = deregistering.wait_for(|deregister| *deregister) => {}
            () = self.follow_health(&mut up, &mut deregister) => {}
        }
        // The caller limits how long this may take.
        while self.maybe_registered && !self.deregister().await {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    async fn follow_health(&mut self, up: &mut watch::Receiver<bool>, deregister: &mut watch::Receiver<bool>) {
        loop {
            if up.wait_for(|up| *up).await.is_err() {
                // The health check has stopped, so the instance stays down.
                let _ = deregister.wait_for(|deregister| *deregister).await;
                return;
            }
            {
                let mut down = up.clone();
                tokio::select! {
                    biased;
                    result = down.wait_for(|up| !*up) => if result.is_err() {
                        // A port without a health check is always up.
                        self.send_heartbeats().await;
                    },
                    () = self.send_heartbeats() => {}
                }
            }
            while self.maybe_registered && !*up.borrow() && !self.deregister().await {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Registers the instance and sends heartbeats until the future is dropped.
    async fn send_heartbeats(&mut self) {
        while self.create {
            match self.discoverd.create(&self.service).await {
                Ok(()) => self.create = false,
                Err(err) => {
                    self.warn("cannot be created", &err);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
        let mut failing = false;
        let mut registered = false;
        loop {
            self.maybe_registered = true;
            match self.discoverd.register(&self.service, &self.instance).await {
                Ok(()) => {
                    if !registered || failing {
                        log::write(
                            Level::Info,
                            format_args!("registered {} as {:?}", self.instance.addr, self.service),
                        );
                    }
                    registered = true;
                    failing = false;
                }
                Err(err) => {
                    if !failing {
                        self.warn("cannot be registered", &err);
                    }
                    failing = true;
                }
            }
            tokio::time::sleep(heartbeat_delay(registered, failing, rand::random())).await;
        }
    }

    /// Returns false if the instance may still be registered.
    async fn deregister(&mut self) -> bool {
        match self.discoverd.unregister(&self.service, &self.instance.id).await {
            Ok(()) => {
                self.maybe_registered = false;
                log::write(Level::Info, format_args!("withdrew {} from {:?}", self.instance.addr, self.service));
            }
            Err(err) => self.warn("cannot be withdrawn", &err),
        }
        !self.maybe_registered
    }

    fn warn(&self, problem: &str, reason: &str) {
        log::write(Level::Warn, format_args!("service {:?} {problem}: {reason}", self.service));
    }
}

/// Returns the delay until the next heartbeat: 3 to 5 s, 200 to 400 ms while they fail, 1 s before the first success.
/// The random `jitter` spreads the heartbeats of a cluster's jobs.
fn heartbeat_delay(registered: bool, failing: bool, jitter: u8) -> Duration {
    let part = u32::from(jitter);
    match (registered, failing) {
        (false, _) => RETRY_DELAY,
        (true, true) => Duration::from_millis(200) + Duration::from_millis(200) * part / 255,
        (true, false) => Duration::from_secs(5) - Duration::from_secs(2) * part / 255,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeat_delays_stay_in_their_ranges() {
        for (registered, failing, fastest, slowest) in
            [(false, true, 1000, 1000), (true, true, 200, 400), (true, false, 3000, 5000)]
        {
            let millis = |jitter| heartbeat_delay(registered, failing, jitter).as_millis();
            let one = millis(0);
            let other = millis(255);
            assert_eq!((one.min(other), one.max(other)), (fastest, slowest));
        }
    }

    #[test]
    fn instances_carry_the_jobs_metadata() {
        let env = [("FLYNN_APP_ID", "1"), ("FLYNN_JOB_ID", ""), ("SECRET", "x")];
        let env = env.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let config = InitConfig { env, external_ip: "10.1.1.1".into(), ..InitConfig::default() };
        let port = Port { port: 80, ..Port::default() };
        let discoverd = Rc::new(Discoverd::new(vec![]));
        let instance = Instance::new(&config, &port, &Service::default(), discoverd).instance;
        assert_eq!(instance.id, "4e42c4dc85a8278b9bf0971decf96bee");
        assert_eq!(instance.meta, BTreeMap::from([("FLYNN_APP_ID".to_owned(), "1".to_owned())]));
    }
}
