//! Typed primary keys, so that the compiler refuses an app's id in place of a release's.

use std::fmt;
use std::str::FromStr;

use flynn_types::controller::{App, Release};
use sqlx::encode::IsNull;
use sqlx::error::BoxDynError;
use sqlx::postgres::{PgArgumentBuffer, PgHasArrayType, PgTypeInfo, PgValueRef};
use sqlx::{Decode, Encode, Postgres, Type};
use uuid::Uuid;

use crate::error::{Error, Result};

/// Parses the id of an object to look up. Fails with 404 if it is malformed, because no object has such an id.
pub fn parse_uuid(text: &str) -> Result<Uuid> {
    // PostgreSQL and Go accept more spellings, but no client uses them.
    if text.len() == 36 || text.len() == 32 { text.parse().map_err(|_| Error::NotFound) } else { Err(Error::NotFound) }
}

/// Declares newtypes that PostgreSQL sees as plain `uuid`. sqlx is built without its derive macros.
macro_rules! typed_uuids {
    ($($name:ident),*) => {$(
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct $name(pub Uuid);

        impl $name {
            /// Like [`parse_uuid`]. Use [`FromStr`] where a malformed id is a validation error.
            pub fn parse(text: &str) -> Result<Self> {
                parse_uuid(text).map(Self)
            }
        }

        impl FromStr for $name {
            type Err = uuid::Error;

            fn from_str(text: &str) -> Result<Self, uuid::Error> {
                text.parse().map(Self)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl Type<Postgres> for $name {
            fn type_info() -> PgTypeInfo {
                <Uuid as Type<Postgres>>::type_info()
            }
        }

        impl PgHasArrayType for $name {
            fn array_type_info() -> PgTypeInfo {
                Uuid::array_type_info()
            }
        }

        impl Encode<'_, Postgres> for $name {
            fn encode_by_ref(&self, buffer: &mut PgArgumentBuffer) -> Result<IsNull, BoxDynError> {
                Encode::<Postgres>::encode_by_ref(&self.0, buffer)
            }
        }

        impl Decode<'_, Postgres> for $name {
            fn decode(value: PgValueRef<'_>) -> Result<Self, BoxDynError> {
                Decode::<Postgres>::decode(value).map(Self)
            }
        }
    )*};
}

typed_uuids!(AppUuid, ReleaseUuid, ArtifactUuid, DeploymentUuid, JobUuid);

/// Converts the string id of a wire object to the key of its own table.
pub trait HasUuid {
    type Uuid;

    fn uuid(&self) -> Result<Self::Uuid>;
}

impl HasUuid for App {
    type Uuid = AppUuid;

    fn uuid(&self) -> Result<AppUuid> {
        AppUuid::parse(&self.id)
    }
}

impl HasUuid for Release {
    type Uuid = ReleaseUuid;

    fn uuid(&self) -> Result<ReleaseUuid> {
        ReleaseUuid::parse(&self.id)
    }
}
