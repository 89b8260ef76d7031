//! Registers each endpoint once, for the router, the admission and the API description.

use axum::handler::Handler;
use axum::http::{Method, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, on};
use axum::{Json, Router, middleware};
use bytes::Bytes;
use flynn_core::ApiState;
use flynn_core::auth::Permission;
use flynn_store::Result;
use schemars::{JsonSchema, SchemaGenerator};

use crate::fallback::unknown;
use crate::input::RequestBody;
use crate::openapi::{self, Operation, QuerySchema, RequestSchema, SchemaFn};
use crate::{admission, cors};

/// A set of routes with their descriptions.
#[derive(Default)]
pub struct Endpoints {
    router: Router<ApiState>,
    pub operations: Vec<Operation>,
}

macro_rules! methods {
    ($($name:ident: $method:ident,)*) => {
        $(pub fn $name<H, T, Args>(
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
    pub fn new() -> Self {
        Self::default()
    }

    methods! {
        get: GET,
        post: POST,
        put: PUT,
        delete: DELETE,
    }

    /// Declares the request body of the endpoint that was added last.
    pub fn request<T: RequestBody>(mut self) -> Self {
        self.last().request = Some(RequestSchema { schema: SchemaGenerator::subschema_for::<T>, limits: T::FIELDS });
        self
    }

    /// Declares the JSON response of the endpoint that was added last, if its handler returns an untyped [`Response`].
    pub fn response<T: JsonSchema>(mut self) -> Self {
        self.last().response = Some(SchemaGenerator::subschema_for::<T>);
        self
    }

    /// Declares a query parameter of the endpoint that was added last.
    pub fn parameter<T: JsonSchema>(mut self, name: &'static str, description: &'static str) -> Self {
        self.last().query.push(QuerySchema::One { name, description, schema: T::json_schema });
        self
    }

    /// Declares the fields of a struct as query parameters.
    pub fn query<T: JsonSchema>(mut self) -> Self {
        self.last().query.push(QuerySchema::Fields(T::json_schema));
        self
    }

    /// Declares the parameter of `PlatformGuard`.
    pub fn forcible(self) -> Self {
        self.parameter::<bool>("force", "Allows a change that can break the platform")
    }

    fn last(&mut self) -> &mut Operation {
        self.operations.last_mut().expect("an endpoint is added before its bodies")
    }

    pub fn merge(mut self, other: Self) -> Self {
        self.router = self.router.merge(other.router);
        self.operations.extend(other.operations);
        self
    }

    /// Returns a router that admits requests to the endpoints, and to their description at `/openapi.json`.
    pub fn into_router(self, api: ApiState) -> Router {
        let document = Bytes::from(openapi::document(&self.operations).to_string());
        let response = ([(header::CONTENT_TYPE, "application/json")], document);
        let describe = move |_: Method| std::future::ready(response.into_response());
        let Self { router, operations } =
            self.get("/openapi.json", Permission::AnyCaller, "This description", describe);

        let router = router.fallback(unknown).method_not_allowed_fallback(unknown);
        let admission = middleware::from_fn_with_state((api.clone(), operations.into()), admission::admit);
        let cors = middleware::from_fn_with_state(api.clone(), cors::cors);
        router.layer(admission).layer(cors).with_state(api)
    }
}

/// The return type of a handler.
pub trait HandlerOutput {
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
pub trait TypedHandler<Args> {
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

typed_handler!();

typed_handler!(A);

typed_handler!(A, B);

typed_handler!(A, B, C);

typed_handler!(A, B, C, D);

typed_handler!(A, B, C, D, E);

typed_handler!(A, B, C, D, E, G);
