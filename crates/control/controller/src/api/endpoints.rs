//! Registers each endpoint once, for the router, the admission and the API description.

use axum::handler::Handler;
use axum::http::{Method, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, on};
use axum::{Json, Router, middleware};
use bytes::Bytes;
use schemars::{JsonSchema, SchemaGenerator};

use super::openapi::{self, Operation, QuerySchema, RequestSchema, SchemaFn};
use super::{admission, unknown};
use crate::auth::Permission;
use crate::error::Result;
use crate::input::RequestBody;
use crate::state::ApiState;

/// A set of routes with their descriptions.
pub(super) struct Endpoints {
    router: Router<ApiState>,
    pub(super) operations: Vec<Operation>,
}

macro_rules! methods {
    ($($name:ident: $method:ident,)*) => {
        $(pub(super) fn $name<H, T, Args>(
            mut self,
            path: &'static str,
            permission: Permission,
            summary: &'static str,
            handler: H,
        ) -> Self
        where
            H: Handler<T, ApiState> + TypedHandler<Args>,
            T: 'static,
        {
            let response = H::RESPONSE_SCHEMA;
            self.operations.push(Operation { method: Method::$method, path, permission, summary, query: Vec::new(), request: None, response });
            self.router = self.router.route(path, on(MethodFilter::$method, handler));
            self
        })*
    };
}

impl Endpoints {
    pub(super) fn new() -> Self {
        Self { router: Router::new(), operations: Vec::new() }
    }

    methods! {
        get: GET,
        post: POST,
        put: PUT,
        delete: DELETE,
    }

    /// Declares the request body of the endpoint that was added last.
    pub(super) fn request<T: RequestBody>(mut self) -> Self {
        self.last().request = Some(RequestSchema { schema: SchemaGenerator::subschema_for::<T>, limits: T::FIELDS });
        self
    }

    /// Declares the JSON response of the endpoint that was added last, if its handler returns an untyped [`Response`].
    pub(super) fn response<T: JsonSchema>(mut self) -> Self {
        self.last().response = Some(SchemaGenerator::subschema_for::<T>);
        self
    }

    /// Declares a query parameter of the endpoint that was added last.
    pub(super) fn parameter<T: JsonSchema>(mut self, name: &'static str, description: &'static str) -> Self {
        self.last().query.push(QuerySchema::One { name, description, schema: T::json_schema });
        self
    }

    /// Declares the fields of a struct as query parameters.
    pub(super) fn query<T: JsonSchema>(mut self) -> Self {
        self.last().query.push(QuerySchema::Fields(T::json_schema));
        self
    }

    /// Declares the parameter of `PlatformGuard`.
    pub(super) fn forcible(self) -> Self {
        self.parameter::<bool>("force", "Allows a change that can break the platform")
    }

    fn last(&mut self) -> &mut Operation {
        self.operations.last_mut().expect("an endpoint is added before its bodies")
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        self.router = self.router.merge(other.router);
        self.operations.extend(other.operations);
        self
    }

    /// Returns a router that admits requests to the endpoints, and to their description at `/openapi.json`.
    pub(super) fn into_router(self, api: ApiState) -> Router<ApiState> {
        let document = Bytes::from(openapi::document(&self.operations).to_string());
        let response = ([(header::CONTENT_TYPE, "application/json")], document);
        let describe = move |_: Method| std::future::ready(response.into_response());
        let Self { router, operations } =
            self.get("/openapi.json", Permission::AnyCaller, "This description", describe);

        let router = router.fallback(unknown).method_not_allowed_fallback(unknown);
        router.layer(middleware::from_fn_with_state((api, operations.into()), admission::admit))
    }
}

/// The return type of a handler.
pub(super) trait HandlerOutput {
    /// `None` if the type does not determine a JSON body.
    const SCHEMA: Option<SchemaFn> = None;
}

impl HandlerOutput for Response {}
impl HandlerOutput for Result<Response> {}
impl HandlerOutput for Result<()> {}
impl<T: JsonSchema> HandlerOutput for Result<Json<T>> {
    const SCHEMA: Option<SchemaFn> = Some(SchemaGenerator::subschema_for::<T>);
}

/// Takes the response schema from a handler's signature, so that the two cannot differ.
pub(super) trait TypedHandler<Args> {
    const RESPONSE_SCHEMA: Option<SchemaFn>;
}

macro_rules! typed_handler {
    ($($arg:ident),*) => {
        impl<H, F, $($arg),*> TypedHandler<($($arg,)*)> for H
        where
            H: FnOnce($($arg),*) -> F,
            F: Future<Output: HandlerOutput>,
        {
            const RESPONSE_SCHEMA: Option<SchemaFn> = <F::Output as HandlerOutput>::SCHEMA;
        }
    };
}

typed_handler!(A);
typed_handler!(A, B);
typed_handler!(A, B, C);
typed_handler!(A, B, C, D);
typed_handler!(A, B, C, D, E);
typed_handler!(A, B, C, D, E, G);
