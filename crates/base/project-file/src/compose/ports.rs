//! Decides which ports become public.
//!
//! Files are written for a laptop, where `ports` shows a database or a mail catcher to nobody else. So only one port of a service
//! becomes public by itself, and only if it looks like the web port of an app. All others need a person's approval.

use flynn_project_types::Question;

use super::databases::image_name;
use super::service::Service;
use crate::description::Domain;
use crate::reader::Result;
use crate::yaml::{Node, Value};

/// The ports at which apps usually serve their pages, the likeliest first.
const WEB_PORTS: [u16; 16] =
    [80, 8080, 3000, 8000, 5000, 4000, 3001, 4200, 5173, 8001, 8081, 8888, 2368, 5678, 8069, 1337];
/// The ports of protocols other than plain HTTP.
const OTHER_PORTS: [u16; 22] = [
    1025, 1433, 1521, 1883, 2181, 2222, 3306, 4222, 5005, 5432, 5672, 6379, 6432, 7687, 8443, 8883, 9042, 9092, 11211,
    25565, 26257, 27017,
];
/// Parts of the names of images that show an app's data, often without a password.
const TOOLS: &str = "admin mongo-express commander insight mail smtp pgweb dbgate cloudbeaver kafka kafdrop akhq dynamodb chroma \
    weaviate surrealdb cockroach temporal jupyter notebook grafana localstack hasura graphql-engine postgrest";
const MAX_RANGE_LEN: u16 = 20;

struct Published<'a> {
    port: u16,
    is_udp: bool,
    /// It is bound to one address of the host, usually to 127.0.0.1.
    is_local: bool,
    node: &'a Node,
}

impl Service<'_, '_> {
    pub(super) fn template_addresses(&mut self) {
        let own = self.context.addresses.iter().flatten().filter(|(service, _)| service == self.name);
        let default = self.reader.default_domain(self.name);
        for (_, domain) in own {
            self.app.public = true;
            if domain.host == default && domain.path.is_empty() {
                self.process.port = domain.port;
            } else {
                self.process.port = self.process.port.or(domain.port);
                self.app.domains.push(domain.clone());
            }
        }
    }

    pub(super) fn own_domain(&mut self, item: &Node) -> Result<()> {
        let text = item.text()?;
        let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        self.app.domains.push(Domain { host: host.to_owned(), path: path.to_owned(), port: None });
        Ok(())
    }

    pub(super) fn ports(&mut self, list: &Node) -> Result<()> {
        let mut published = Vec::new();
        for item in list.items() {
            published.extend(self.parse_port(item)?);
        }
        published
            .sort_by_key(|it| (WEB_PORTS.iter().position(|port| *port == it.port).unwrap_or(usize::MAX), it.is_local));

        let own = self.node.get("x-flynn");
        let is_chosen = own.is_some_and(|own| own.is_set("public") || own.get("domains").is_some());
        if let Some(port) = own.and_then(|own| own.get("port")) {
            self.process.port = Some(port.number()?);
        }

        for Published { port, is_udp, is_local, node } in published {
            let has_domain = self.app.domains.iter().any(|domain| domain.port == Some(port));
            let is_served = has_domain || (self.app.public && self.process.port == Some(port));
            if is_served && !is_udp {
                continue;
            }
            if self.app.run_once {
                self.reader.note(&node.at, "this port has no effect, because the service runs once");
                continue;
            }
            if is_udp {
                self.udp_port(port);
                continue;
            }

            let may_be_http = port == 80 || (port > 1024 && !OTHER_PORTS.contains(&port));
            let is_http = self.process.port.map_or(may_be_http, |chosen| chosen == port);
            let id = format!("{}:{port}", self.name);
            let is_approved = self.reader.input.approved.contains(&id);

            if is_http && (is_approved || is_chosen || (!is_local && self.looks_like_web_app(port))) {
                self.app.public = true;
                self.process.port = Some(port);
            } else if is_approved {
                self.app.tcp_ports.insert(port);
            } else {
                let way = if is_http {
                    format!("at {}", self.reader.default_domain(self.name))
                } else {
                    "by a TCP route".to_owned()
                };
                let text = format!("Publish the port {port} of {} to the internet, {way}?", self.name);
                self.reader.out.questions.push(Question { id, text });
            }
        }
        Ok(())
    }

    fn udp_port(&mut self, port: u16) {
        let id = format!("{}:{port}/udp", self.name);
        if self.reader.input.approved.contains(&id) {
            self.app.udp_ports.insert(port);
        } else {
            let text = format!("Publish the port {port} of {} to the internet, by a UDP route?", self.name);
            self.reader.out.questions.push(Question { id, text });
        }
    }

    fn looks_like_web_app(&self, port: u16) -> bool {
        let is_tool = TOOLS.split(' ').any(|tool| image_name(&self.app.image).contains(tool));
        self.context.addresses.is_none() && WEB_PORTS.contains(&port) && !is_tool
    }

    /// Parses `[[ADDRESS:]PUBLISHED:]PORT[-PORT][/PROTOCOL]`, or the long form. Routers choose their own public ports.
    fn parse_port<'n>(&mut self, node: &'n Node) -> Result<Vec<Published<'n>>> {
        let (address, target, protocol) = match &node.value {
            Value::Map(_) => {
                super::keys::note_others(self.reader, "ports", node, &["host_ip", "target", "protocol", "published"])?;
                (node.text_of("host_ip"), node.text_of("target"), node.text_of("protocol"))
            }
            _ => {
                let (ports, protocol) = node.text()?.split_once('/').unwrap_or((node.text()?, ""));
                let mut parts = ports.rsplitn(3, ':');
                let target = parts.next().unwrap_or_default();
                (parts.nth(1).unwrap_or_default(), target, protocol)
            }
        };

        let (first, last) = target.split_once('-').unwrap_or((target, target));
        let range =
            first.parse::<u16>().ok().zip(last.parse::<u16>().ok()).filter(|(first, last)| (1..=*last).contains(first));
        let (first, last) = range.ok_or_else(|| node.at.says("expected a port such as 8080:80"))?;

        let is_udp = protocol.eq_ignore_ascii_case("udp");
        let obstacle = if !is_udp && !protocol.is_empty() && !protocol.eq_ignore_ascii_case("tcp") {
            "the routers forward only TCP and UDP"
        } else if last - first >= MAX_RANGE_LEN {
            &format!("a range may have {MAX_RANGE_LEN} ports")
        } else {
            let is_local = !["", "0.0.0.0", "[::]", "::"].contains(&address);
            return Ok((first..=last).map(|port| Published { port, is_udp, is_local, node }).collect());
        };
        self.reader.note(&node.at, format!("this port is open only inside of the project: {obstacle}"));
        Ok(Vec::new())
    }
}
