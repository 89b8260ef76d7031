//! The two roles of each tenant's database. Its user has one of them at a time.
//!
//! Dumps and restores access the buckets behind time series directly. Only a role in `admin` can allow that.

use bson::{Document, doc};

use crate::Connection;
use crate::error::{Result, code, tolerate};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// This is less than `dbOwner`, with which an app could give itself the rights that a limit has taken away.
    Full,
    /// A tenant that is too large can read, delete and drop.
    Shrink,
}

impl Role {
    pub(crate) const ALL: [Self; 2] = [Self::Full, Self::Shrink];

    /// Returns the role as an entry of a user's `roles`.
    pub(crate) fn reference(self, database: &str) -> Document {
        doc! { "role": self.name(database), "db": "admin" }
    }

    pub(crate) async fn create(self, connection: &mut Connection, database: &str) -> Result<()> {
        let collections = doc! { "db": database, "collection": "" };
        let buckets = doc! { "db": database, "system_buckets": "" };

        let mut command = doc! { "createRole": self.name(database) };
        command.extend(match self {
            Self::Full => doc! {
                "roles": [{ "role": "readWrite", "db": database }, { "role": "dbAdmin", "db": database }],
                "privileges": [{ "resource": buckets, "actions": ["find", "insert"] }],
            },
            Self::Shrink => doc! {
                "roles": [{ "role": "read", "db": database }],
                "privileges": [
                    { "resource": buckets, "actions": ["find"] },
                    { "resource": collections, "actions": ["remove", "dropCollection", "dropIndex", "dropDatabase"] },
                ],
            },
        });
        tolerate(code::ROLE_EXISTS, connection.write("admin", command).await).map(drop)
    }

    pub(crate) async fn remove(self, connection: &mut Connection, database: &str) -> Result<()> {
        let command = doc! { "dropRole": self.name(database) };
        tolerate(code::ROLE_NOT_FOUND, connection.write("admin", command).await).map(drop)
    }

    fn name(self, database: &str) -> String {
        match self {
            Self::Full => format!("full-{database}"),
            Self::Shrink => format!("shrink-{database}"),
        }
    }
}
