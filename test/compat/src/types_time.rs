//! Released items of `flynn_types::time`.

use chrono::{DateTime, Utc};
use flynn_types::time::nanos::{deserialize, serialize};
use flynn_types::time::{GoTime, age};
use serde::de::DeserializeOwned;
use serde::{Deserializer, Serialize, Serializer};
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::time::Duration;

fn call_serialize<S: Serializer>(value: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
    serialize(value, serializer)
}

fn call_deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    deserialize(deserializer)
}

fn go_time_fields(GoTime(first): GoTime) {
    let _: Option<DateTime<Utc>> = first;
}
const _: GoTime = GoTime::UNSET;
fn go_time_is_set(this: GoTime) -> bool {
    GoTime::is_set(this)
}
implements!(GoTime: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Hash + From<DateTime<Utc>> + Display + Serialize + DeserializeOwned);

fn call_age(since: GoTime, now: DateTime<Utc>) -> String {
    age(since, now)
}
