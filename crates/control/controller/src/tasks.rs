//! The list of all background tasks.

use flynn_background::Task;
use flynn_core::{ApiState, Mode};

use crate::{cron, encryption, old_records, operations, purge, service_meta};

/// Returns the tasks of a controller in its mode.
pub(crate) fn of_mode(api: &ApiState) -> Vec<Task> {
    match api.mode {
        Mode::Restore => Vec::new(),
        Mode::Standalone => needing_only_the_database(api),
        Mode::Cluster(ref discovery) => {
            let mut tasks = needing_only_the_database(api);
            tasks.push(encryption::task(api));
            tasks.push(service_meta::task(api, discovery));
            tasks.push(cron::task(api));
            tasks.extend(flynn_notifications::tasks(api, discovery));
            tasks.extend(flynn_instances::tasks(api));
            tasks.extend(flynn_backups::tasks(api));
            tasks.extend(flynn_projects::tasks(api));
            tasks
        }
    }
}

fn needing_only_the_database(api: &ApiState) -> Vec<Task> {
    let mut tasks = vec![purge::task(api), old_records::task(api), operations::task(api)];
    tasks.extend(flynn_builds::tasks(api));
    tasks.extend(flynn_people::tasks(api));
    tasks.push(flynn_previews::task(api));
    tasks.push(flynn_scaling::task(api));
    tasks
}
