//! How long a person waits for the plan of a Compose file.

use std::process::Command;

use crate::controller::{Controller, KEY};
use crate::table::{Series, Table};

const SERVICES: usize = 10;

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let controller = Controller::start()?;
    let folder = tempfile::tempdir()?;
    let config = folder.path().join("flynnrc");
    let address = controller.client().base().to_string();
    std::fs::write(
        &config,
        format!("[[cluster]]\nName = \"bench\"\nControllerURL = \"{address}\"\nKey = \"{KEY}\"\n"),
    )?;

    let services = (0..SERVICES).map(|number| {
        format!(
            "  web{number}: {{image: shop, ports: ['80'], environment: ['LEVEL=${{LEVEL:-info}}'], volumes: [/data]}}\n"
        )
    });
    std::fs::write(folder.path().join("compose.yaml"), format!("services:\n{}", services.collect::<String>()))?;

    let mut plans = Series::default();
    for _ in 0..rounds.max(15) {
        let mut command = Command::new(std::env::current_exe()?.with_file_name("flynn"));
        command.args(["plan", "--project", "shop"]).current_dir(&folder).env("FLYNNRC", &config);
        plans.push(crate::client::time(command)?);
    }
    table.bound("flynn plan for ten new services, without the router, ms", plans.median(), 200.0);
    Ok(())
}
