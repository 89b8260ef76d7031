//! Released items of `flynn_types::init`.

use crate::has_type;
use flynn_types::host::Port;
use flynn_types::init::files::{CONTROL_SOCKET, EXIT, MONITOR_CONFIG, MONITOR_PID, NETNS, SPOOL};
use flynn_types::init::spool::{
    EXTENSION, HEADER_LEN, INIT, MAX_PAYLOAD, SEGMENT_LEN, STDERR, STDOUT, header, parse_header, segment_name,
    segment_offset,
};
use flynn_types::init::{
    CONFIG_PATH, CONTROL_FD, DIFF_PATH, EXIT_INTERNAL, ExitRecord, FromInit, INHERITED_FDS, INIT_PATH, InitConfig,
    InitState, JOB_STDERR_FD, JOB_STDIN_FD, JOB_STDOUT_FD, MAX_FRAME_LEN, MonitorConfig, Report, Request, SHARED_PATH,
    SpoolProgress, Stream, ToInit,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

const _: &str = MONITOR_CONFIG;

const _: &str = CONTROL_SOCKET;

const _: &str = EXIT;

const _: &str = MONITOR_PID;

const _: &str = SPOOL;

const _: &str = NETNS;

const _: usize = HEADER_LEN;

const _: usize = MAX_PAYLOAD;

const _: u64 = SEGMENT_LEN;

const _: u8 = STDOUT;

const _: u8 = STDERR;

const _: u8 = INIT;

const _: &str = EXTENSION;

fn call_segment_name(offset: u64) -> String {
    segment_name(offset)
}

fn call_segment_offset(name: &str) -> Option<u64> {
    segment_offset(name)
}

fn call_header(stream: u8, len: u32, micros: u64) -> [u8; 13] {
    header(stream, len, micros)
}

fn call_parse_header(header: &[u8; 13]) -> Option<(u8, usize, u64)> {
    parse_header(header)
}

const _: usize = MAX_FRAME_LEN;

const _: i32 = CONTROL_FD;

const _: i32 = JOB_STDIN_FD;

const _: i32 = JOB_STDOUT_FD;

const _: i32 = JOB_STDERR_FD;

const _: u32 = INHERITED_FDS;

const _: &str = INIT_PATH;

const _: &str = CONFIG_PATH;

const _: &str = SHARED_PATH;

const _: &str = DIFF_PATH;

const _: i32 = EXIT_INTERNAL;

fields!(InitConfig:
    args: Vec<String>, env: BTreeMap<String, String>, tty: bool, open_stdin: bool, work_dir: String, uid: u32, gid: u32,
    hostname: String, host_network: bool, mac: String, ip: String, gateway: String, ports: Vec<Port>, log_level: String,
    discoverd: Vec<String>, external_ip: String, rlimits: Vec<(String, u64, u64)>
);
implements!(InitConfig: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(MonitorConfig:
    job_id: String, tty: bool, disable_log: bool, oom_file: String, cgroup_procs: Vec<String>, spool_limit_bytes: u64,
    client_absence: Option<Duration>
);
implements!(MonitorConfig: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fn init_state_variants(this: InitState) {
    match this {
        InitState::Exited { status } => has_type::<i32>(status),
        InitState::Failed { error } => has_type::<String>(error),
        InitState::Initial | InitState::Running => {}
    }
}
implements!(InitState: Send + Sync + Clone + Debug + PartialEq + Eq + Serialize + DeserializeOwned);

fn to_init_variants(this: ToInit) {
    match this {
        ToInit::Resume { id } => has_type::<u64>(id),
        ToInit::Signal { id, signal } => has_type::<(u64, i32)>((id, signal)),
        ToInit::Deregister { id } => has_type::<u64>(id),
        ToInit::Stop { id } => has_type::<u64>(id),
        ToInit::Kill { id } => has_type::<u64>(id),
        ToInit::Resize { id, height, width } => has_type::<(u64, u16, u16)>((id, height, width)),
    }
}
implements!(ToInit: Send + Sync + Clone + Debug + PartialEq + Eq + Serialize + DeserializeOwned);

fn from_init_variants(this: FromInit) {
    match this {
        FromInit::State(first) => has_type::<InitState>(first),
        FromInit::Reply { id, error } => has_type::<(u64, Option<String>)>((id, error)),
        FromInit::Pty => {}
    }
}
implements!(FromInit: Send + Sync + Clone + Debug + PartialEq + Eq + Serialize + DeserializeOwned);

fn request_variants(this: Request) {
    match this {
        Request::ToInit(first) => has_type::<ToInit>(first),
        Request::Take { id, what } => has_type::<(u64, Stream)>((id, what)),
        Request::Ack { offset } => has_type::<u64>(offset),
        Request::Release => {}
    }
}
implements!(Request: Send + Sync + Clone + Debug + PartialEq + Eq + Serialize + DeserializeOwned);

fn stream_variants(this: Stream) {
    match this {
        Stream::Stdin | Stream::Pty | Stream::Output | Stream::Client => {}
    }
}
implements!(Stream: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + Serialize + DeserializeOwned);

fn report_variants(this: Report) {
    match this {
        Report::Hello { pid, state, spool, stdin_taken } => {
            has_type::<(i32, InitState, SpoolProgress, bool)>((pid, state, spool, stdin_taken))
        }
        Report::State { state } => has_type::<InitState>(state),
        Report::Spool { progress } => has_type::<SpoolProgress>(progress),
        Report::Reply { id, error } => has_type::<(u64, Option<String>)>((id, error)),
        Report::Fds { id, error } => has_type::<(u64, Option<String>)>((id, error)),
        Report::Exit { record } => has_type::<ExitRecord>(record),
    }
}
implements!(Report: Send + Sync + Clone + Debug + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(SpoolProgress:
    written: u64, closed: bool
);
implements!(SpoolProgress: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(ExitRecord:
    state: InitState, at_micros: i64, oom_kills: u64, spool: SpoolProgress
);
implements!(ExitRecord: Send + Sync + Clone + Debug + PartialEq + Eq + Serialize + DeserializeOwned);
