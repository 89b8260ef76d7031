//! `flynn cluster log-sink`

use flynn_template::{Scope, Template};
use flynn_types::controller::Sink;
use flynn_types::host::SyslogConfig;

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

const FORMATS: [&str; 3] = ["rfc6587", "newline", "prefixed_newline"];

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    match arguments.command()[..] {
        [_, "add", ..] => {
            let sink = syslog(arguments)?;
            output::message(&format!("Created sink {}.", controller.create_sink(&sink).await?.id));
            Ok(())
        }
        [_, "remove"] => {
            let id = arguments.value("<id>").unwrap_or_default();
            if !controller.delete_sink(id).await? {
                return Err(Failure::new("controller: resource not found"));
            }
            output::message(&format!("Deleted sink {id}."));
            Ok(())
        }
        _ => {
            let sinks = controller.sink_list().await?;
            if arguments.has("--json") {
                return output::print_json(&sinks);
            }
            let mut table = Table::with_header(["ID", "KIND", "CONFIG"]);
            for sink in sinks {
                let config = sink.config.map(|config| config.get().to_owned()).unwrap_or_default();
                table.row([sink.id, sink.kind, config].map(Cell::from));
            }
            table.print()
        }
    }
}

fn syslog(arguments: &Arguments) -> Result<Sink, Failure> {
    let url = arguments.value("<url>").unwrap_or_default();
    let scheme = url.split("://").next().unwrap_or_default();
    if !["syslog", "syslog+tls"].contains(&scheme) || !url.contains("://") {
        return Err(Failure::new(format!("Invalid syslog protocol: {scheme}"))
            .hint("the URL begins with syslog:// or syslog+tls://"));
    }
    let parsed = url::Url::parse(url).map_err(|err| Failure::new(format!("Invalid syslog URL: {err}")))?;
    if parsed.host_str().is_none_or(str::is_empty) {
        return Err(Failure::new("Invalid syslog URL: it names no host"));
    }

    let prefix = arguments.value("<prefix>").unwrap_or_default();
    Template::parse(prefix, &Scope::new()).map_err(|err| Failure::new(format!("Invalid syslog prefix: {err}")))?;

    let format = arguments.value("--format").unwrap_or(FORMATS[0]);
    if !FORMATS.contains(&format) {
        return Err(Failure::new(format!("Invalid syslog format: {format}"))
            .hint(format!("it is one of {}", FORMATS.join(", "))));
    }
    let config = SyslogConfig {
        url: url.to_owned(),
        template: prefix.to_owned(),
        use_ids: arguments.has("--use-ids"),
        insecure: arguments.has("--insecure"),
        format: format.to_owned(),
        ..SyslogConfig::default()
    };
    let config = serde_json::value::to_raw_value(&config).map_err(|err| Failure::new(err.to_string()))?;
    Ok(Sink { kind: "syslog".into(), config: Some(config), ..Sink::default() })
}
