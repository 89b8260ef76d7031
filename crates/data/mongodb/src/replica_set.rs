//! The replica set as one server sees it, and the commands that change its members.

use bson::{Document, doc};
use flynn_types::sirenia::PeerId;

use crate::connection::{documents, number};
use crate::error::{MongoError, Result, code};
use crate::{Connection, PORT};

/// The URLs of apps contain this name.
pub(crate) const SET_NAME: &str = "rs0";
/// An idle primary writes every ten seconds, so a secondary that lacks only the last entry seems to be that far behind.
const MAX_LAG_SECONDS: u32 = 12;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ReplicaSet {
    /// Grows with every election.
    pub(crate) term: i64,
    pub(crate) me: Member,
    pub(crate) others: Vec<Member>,
    /// Whether this member needs entries that the others have already dropped from their logs.
    pub(crate) is_too_stale: bool,
    pub(crate) config: Document,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Member {
    pub(crate) id: PeerId,
    pub(crate) votes: bool,
    pub(crate) state: MemberState,
    pub(crate) config_version: i64,
    /// The term and the time in seconds of the last entry that it has applied.
    pub(crate) applied_term: i64,
    pub(crate) applied_at: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MemberState {
    Primary,
    Secondary,
    /// It is starting, copying all data, rolling back, or too stale.
    Recovering,
    #[default]
    Unreachable,
}

/// A change of the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Adds a member without a vote.
    Add(PeerId),
    GiveVote(PeerId),
    Remove(PeerId),
    /// Removes all other members by force, and gives up the writes that only they have.
    ContinueAlone,
}

impl Member {
    fn parse(status: &Document, config: &Document) -> Self {
        let host = status.get_str("name").unwrap_or_default();
        let id = peer_of(host);
        let applied = status.get_document("optime").cloned().unwrap_or_default();
        let state = match status.get_str("stateStr").unwrap_or_default() {
            "PRIMARY" => MemberState::Primary,
            "SECONDARY" => MemberState::Secondary,
            _ if number(status, "health") == 1 => MemberState::Recovering,
            _ => MemberState::Unreachable,
        };

        Self {
            votes: documents(config, "members").any(|entry| is_entry_of(entry, &id) && number(entry, "votes") > 0),
            id,
            state,
            config_version: number(status, "configVersion"),
            applied_term: number(&applied, "t"),
            applied_at: applied.get_timestamp("ts").map_or(0, |timestamp| timestamp.time),
        }
    }

    pub(crate) fn is_primary(&self) -> bool {
        self.state == MemberState::Primary
    }

    pub(crate) fn is_secondary(&self) -> bool {
        self.state == MemberState::Secondary
    }
}

impl ReplicaSet {
    /// Returns `None` if the server is not a member of a set.
    pub(crate) async fn read(server: &mut Connection) -> Result<Option<Self>> {
        let status = match server.run("admin", doc! { "replSetGetStatus": 1, "initialSync": 0 }).await {
            Err(MongoError::Refused { code: code::NOT_INITIATED | code::NOT_A_MEMBER, .. }) => return Ok(None),
            status => status?,
        };
        let reply = server.run("admin", doc! { "replSetGetConfig": 1 }).await?;

        let mut set = Self {
            term: number(&status, "term"),
            is_too_stale: status.get_bool("tooStale").unwrap_or(false),
            config: reply.get_document("config")?.clone(),
            ..Self::default()
        };
        for entry in documents(&status, "members") {
            let member = Member::parse(entry, &set.config);
            if entry.contains_key("self") {
                set.me = member;
            } else {
                set.others.push(member);
            }
        }

        // The winner of an election calls itself the primary a moment before it takes writes.
        if set.me.is_primary() && !is_writable(&server.run("admin", doc! { "hello": 1 }).await?) {
            set.me.state = MemberState::Secondary;
        }
        Ok(Some(set))
    }

    pub(crate) fn other(&self, id: &PeerId) -> Option<&Member> {
        self.others.iter().find(|member| member.id == *id)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.others.iter().chain([&self.me]).filter(|member| member.votes)
    }

    pub(crate) fn has_caught_up(&self, member: &Member) -> bool {
        member.is_secondary()
            && member.config_version >= self.me.config_version
            && member.applied_term >= self.term
            && self.me.applied_at.saturating_sub(member.applied_at) <= MAX_LAG_SECONDS
    }

    /// Returns the command for a change. The server refuses it if the configuration has changed since it was read.
    pub(crate) fn reconfigure_command(&self, change: &Change, service: &str) -> Document {
        let version = self.me.config_version + 1;
        let mut members: Vec<_> = documents(&self.config, "members").cloned().collect();
        match change {
            // The version is a number that no earlier member has had.
            Change::Add(id) => {
                members.push(doc! { "_id": version, "host": address(id, service), "votes": 0, "priority": 0 })
            }
            Change::GiveVote(id) => give_vote(&mut members, id),
            Change::Remove(id) => members.retain(|entry| !is_entry_of(entry, id)),
            Change::ContinueAlone => {
                members.retain(|entry| is_entry_of(entry, &self.me.id));
                give_vote(&mut members, &self.me.id);
            }
        }

        let mut config = self.config.clone();
        config.remove("term");
        config.extend(doc! { "version": version, "members": members });
        doc! { "replSetReconfig": config, "force": *change == Change::ContinueAlone, "maxTimeMS": 5000 }
    }
}

/// Returns the command that starts a set of one member.
pub(crate) fn initiate_command(id: &PeerId, service: &str) -> Document {
    // With the defaults, writes pause for more than ten seconds after a failure. A new primary catches up only to save
    // writes that no majority has acknowledged, and would wait for the lost member meanwhile.
    let settings = doc! {
        "electionTimeoutMillis": 3000,
        "heartbeatIntervalMillis": 500,
        "heartbeatTimeoutSecs": 3,
        "catchUpTimeoutMillis": 300,
        // If one secondary copied from the other, the loss of that other one would pause writes too.
        "chainingAllowed": false,
    };
    let member = doc! { "_id": 0, "host": address(id, service) };
    doc! { "replSetInitiate": { "_id": SET_NAME, "members": [member], "settings": settings } }
}

/// Takes the reply to `hello`.
pub(crate) fn is_writable(hello: &Document) -> bool {
    hello.get_bool("isWritablePrimary").unwrap_or(false)
}

/// Returns the name and the port under which members and apps reach a peer.
pub(crate) fn address(id: &PeerId, service: &str) -> String {
    format!("{id}.{service}.discoverd:{PORT}")
}

fn peer_of(address: &str) -> PeerId {
    PeerId(address.split('.').next().unwrap_or_default().to_owned())
}

fn is_entry_of(entry: &Document, id: &PeerId) -> bool {
    entry.get_str("host").is_ok_and(|address| peer_of(address) == *id)
}

fn give_vote(members: &mut [Document], id: &PeerId) {
    for entry in members.iter_mut().filter(|entry| is_entry_of(entry, id)) {
        entry.extend(doc! { "votes": 1, "priority": 1 });
    }
}
