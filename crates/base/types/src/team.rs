//! The rules of a team: how its members log in, which domains are its own, and how much it may take of what all teams share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::named::named;
use crate::resource::{ResourceType, format_value};

named! {
    /// The kind of login without which a member's roles in a team do not count.
    LoginRule {
        #[default]
        Any = "any",
        /// Single sign-on meets this rule too, because its provider asks for the second factor.
        SecondFactor = "second-factor",
        SingleSignOn = "single-sign-on",
    }
}

impl LoginRule {
    /// Returns the words that follow "requires".
    pub fn requirement(self) -> &'static str {
        match self {
            Self::Any => "a login",
            Self::SecondFactor => "a second factor",
            Self::SingleSignOn => "single sign-on",
        }
    }
}

named! {
    /// Something that all teams share.
    TeamLimit {
        /// The bytes of volumes and of the jobs' temporary disks.
        #[default]
        Disk = "disk",
        Apps = "apps",
        Routes = "routes",
        TcpPorts = "tcp-ports",
        /// The names of services in all releases.
        Services = "services",
        /// The builds from the queue that run at once.
        Builds = "builds",
        /// The time of one build, with its release command.
        BuildMinutes = "build-minutes",
        /// The tests of notification channels in one hour.
        TestMessages = "test-messages",
    }
}

impl TeamLimit {
    /// Returns the limit of a team that has none of its own.
    pub fn default_value(self) -> Option<i64> {
        match self {
            // Most volumes have no size, so any default would refuse them.
            Self::Disk => None,
            Self::Apps => Some(1000),
            Self::Routes => Some(10_000),
            // The routers have 501 ports.
            Self::TcpPorts => Some(100),
            Self::Services => Some(2000),
            // Two receivers have this many places, beside those that they reserve for other teams.
            Self::Builds => Some(8),
            Self::BuildMinutes => Some(360),
            Self::TestMessages => Some(30),
        }
    }

    /// Writes an amount as `flynn team quota` takes it.
    pub fn format(self, amount: i64) -> String {
        if self == Self::Disk { format_value(ResourceType::Memory, amount) } else { amount.to_string() }
    }
}

/// The rules of a team, beside its quota.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TeamRules {
    pub login_rule: LoginRule,
    /// No other team can add a route to these domains, or to names below them.
    pub domains: Vec<String>,
    pub limits: Vec<LimitUsage>,
}

/// One limit of a team.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LimitUsage {
    pub name: TeamLimit,
    /// Absent for no limit.
    pub limit: Option<i64>,
    pub is_default: bool,
    /// Absent for the time of a build.
    pub used: Option<i64>,
}

/// Replaces the default of one limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewLimit {
    /// Absent for no limit.
    pub limit: Option<i64>,
}

/// A team in which the caller's roles do not count at present.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UnmetLoginRule {
    pub team: String,
    pub rule: LoginRule,
}
