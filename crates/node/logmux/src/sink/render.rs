//! Formats messages for a sink.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use flynn_template::Scope;
use flynn_types::host::{Job, MISSING_OUTPUT, metadata};
use tracing::warn;

use super::config::{Format, Syslog, Target, Transport};
use crate::message::{Message, field};
use crate::mux::Core;

/// The most processes whose names and prefixes are cached.
const CACHE_SIZE: usize = 1000;
/// By default, rsyslog cuts a message after 8,096 bytes. Above 8,192, Loki's receiver closes the connection, and so loses the
/// messages behind it.
const MAX_MESSAGE_BYTES: usize = 8000;
/// Even after a very long prefix, a message has room for this much of its line.
const MIN_PART_BYTES: usize = 1024;

pub(super) struct Renderer {
    core: Weak<Core>,
    target: Target,
    cache: HashMap<String, Arc<ProcessFields>>,
}

/// The fields that all messages of a process share.
struct ProcessFields {
    app_name: String,
    prefix: String,
}

impl Renderer {
    pub(super) fn new(core: Weak<Core>, target: Target) -> Self {
        Self { core, target, cache: HashMap::new() }
    }

    /// Appends a message with its framing. `app_name` is the name in the app's journal.
    pub(super) fn write(&mut self, bytes: &[u8], message: Option<&Message<'_>>, app_name: &str, out: &mut Vec<u8>) {
        let Target::Syslog(config) = &self.target else {
            frame(bytes, out);
            return;
        };
        let Some(message) = message else {
            write_framed(config, "", bytes, out);
            return;
        };
        let fields = match self.cache.get(message.process) {
            Some(fields) => Arc::clone(fields),
            None => {
                let fields = Arc::new(process_fields(&self.core, config, message, app_name));
                if self.cache.len() >= CACHE_SIZE {
                    self.cache.clear();
                }
                self.cache.insert(message.process.to_owned(), Arc::clone(&fields));
                fields
            }
        };
        let mut text = Vec::with_capacity(bytes.len() + 64);
        // The header's first two fields are as they are logged: `<190>1 2006-01-02T15:04:05.000000Z`.
        text.extend_from_slice(bytes.get(..34).unwrap_or(bytes));
        let app = if config.use_ids { message.app } else { &fields.app_name };
        for word in [message.host, app, message.process, message.message_id] {
            text.push(b' ');
            text.extend_from_slice(word.as_bytes());
        }
        if config.structured_data {
            text.extend_from_slice(format!(" [flynn seq=\"{}\"]", message.seq).as_bytes());
        } else {
            text.extend_from_slice(b" -");
        }
        let prefixed = !fields.prefix.is_empty() && config.format != Format::PrefixedNewline;
        if prefixed {
            text.push(b' ');
            text.extend_from_slice(fields.prefix.as_bytes());
        }
        if prefixed || !message.text.is_empty() {
            text.push(b' ');
        }

        let header_bytes = text.len();
        let room = match config.transport {
            Transport::Udp => usize::MAX,
            _ => MAX_MESSAGE_BYTES.saturating_sub(header_bytes).max(MIN_PART_BYTES),
        };
        let mut rest = message.text;
        loop {
            let part;
            (part, rest) = rest.split_at(end_of_part(rest, room));
            text.truncate(header_bytes);
            text.extend_from_slice(part);
            write_framed(config, &fields.prefix, &text, out);
            if rest.is_empty() {
                return;
            }
        }
    }

    /// Appends a notice for the log aggregator's readers of how many messages are missing before `next`. Other sinks
    /// get only the output of jobs.
    pub(super) fn write_missing(&self, missing: u64, bytes: &[u8], next: &Message<'_>, out: &mut Vec<u8>) {
        // The notice takes the sequence number before `next`, so it sorts directly before it.
        let (Target::Aggregator { .. }, Some(seq)) = (&self.target, next.seq.checked_sub(1)) else { return };
        let Some(Ok(header_start)) = bytes.get(..34).map(std::str::from_utf8) else { return };
        let (host, app) = (next.host, next.app);
        let text = format!("{missing} lines are missing here: the app logged faster than they could be sent");
        frame(
            format!("{header_start} {host} {app} - ID3 [flynn seq=\"{seq}\"] {MISSING_OUTPUT}{text}").as_bytes(),
            out,
        );
    }
}

/// Returns how many bytes of a text fit into `room`, without cutting a UTF-8 character.
fn end_of_part(text: &[u8], room: usize) -> usize {
    if text.len() <= room {
        return text.len();
    }
    let is_continuation = |at: &usize| text[*at] & 0b1100_0000 == 0b1000_0000;
    (room - 3..=room).rev().find(|at| !is_continuation(at)).unwrap_or(room)
}

fn process_fields(core: &Weak<Core>, config: &Syslog, message: &Message<'_>, app_name: &str) -> ProcessFields {
    let (id, process_type) = message.job();
    let job = core.upgrade().and_then(|core| core.job(id));
    let job = job.unwrap_or_else(|| {
        // The job is no longer cached: rebuild its metadata from the message.
        let fields = [(metadata::APP, message.app), (metadata::APP_NAME, app_name), (metadata::TYPE, process_type)];
        let fields = fields.into_iter().filter(|(_, value)| !matches!(*value, "" | "-"));
        let metadata = fields.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Job { id: id.to_owned(), metadata, ..Job::default() }
    });
    let name = match job.meta(metadata::APP_NAME) {
        "" if app_name.is_empty() => message.app,
        "" => app_name,
        name => name,
    };
    // If the template fails for this job, send the message without a prefix.
    let prefix = config.template.as_ref().and_then(|template| {
        let job = serde_json::to_value(&job).ok()?;
        template
            .render(&job, &Scope::new())
            .inspect_err(|err| warn!(%err, "cannot render a sink's prefix template"))
            .ok()
    });
    let prefix = prefix.unwrap_or_default();
    // A newline would end the message for the receiver.
    ProcessFields { app_name: field(name, 48), prefix: prefix.replace(['\n', '\r'], " ") }
}

fn write_framed(config: &Syslog, prefix: &str, text: &[u8], out: &mut Vec<u8>) {
    if config.transport == Transport::Udp {
        // A datagram is a frame; the prefix of the whole message is part of it.
        if config.format == Format::PrefixedNewline && !prefix.is_empty() {
            out.extend_from_slice(prefix.as_bytes());
            out.push(b' ');
        }
        out.extend_from_slice(text);
        return;
    }
    match config.format {
        Format::Rfc6587 => frame(text, out),
        Format::Newline => {
            out.extend_from_slice(text);
            out.push(b'\n');
        }
        Format::PrefixedNewline => {
            out.extend_from_slice(prefix.as_bytes());
            out.push(b' ');
            out.extend_from_slice(text);
            out.push(b'\n');
        }
    }
}

/// RFC 6587 octet counting.
fn frame(message: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(message.len().to_string().as_bytes());
    out.push(b' ');
    out.extend_from_slice(message);
}
