//! Finds the syslog servers to which hosts cannot send their logs.

use std::collections::BTreeMap;

use flynn_cluster_client::Host;
use flynn_types::host::SinkKind;
use flynn_types::report::Warning;
use futures_util::future::join_all;

use crate::lifecycle::QUERY_TIMEOUT;

/// Returns one warning for each sink for which lines wait, with the error of the first host that has any.
pub(super) async fn warnings(hosts: &[Host]) -> Vec<Warning> {
    let queries = hosts.iter().map(|host| tokio::time::timeout(QUERY_TIMEOUT, host.client.sink_statuses()));

    let mut problems = BTreeMap::new();
    for (host, response) in hosts.iter().zip(join_all(queries).await) {
        let Ok(Ok(sinks)) = response else { continue };
        for sink in sinks.into_iter().filter(|sink| sink.kind == SinkKind::Syslog && sink.state.lag_messages > 0) {
            let Some(error) = sink.state.error else { continue };
            let problem = format!("{} cannot send to the log sink {}: {error}", host.id, sink.id);
            problems.entry(sink.id).or_insert(problem);
        }
    }

    let remedy = "check the server that flynn cluster log-sink lists; the lines wait in the hosts' logs";
    problems.into_values().map(|problem| Warning { problem, remedy: remedy.to_owned(), ..Warning::default() }).collect()
}
