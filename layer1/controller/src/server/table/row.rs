//! One endpoint of the route table. Its constructor takes everything that must not be forgotten: the access rule, the
//! audit scope and the cost class.

use axum::handler::Handler;
use axum::routing::MethodRouter;
use controller_api::Role;
use kit_http::routing;
use schemars::{JsonSchema, SchemaGenerator};

use crate::identity::auth::Rule;
use crate::request::body_limit::BodyLimit;
use crate::server::admission::Cost;
pub(super) use crate::server::admission::Cost::{Cheap, Plan, Restore, Upload};
use crate::server::schemas::SchemaFn;
use crate::state::Controller;
use crate::store::audit_draft::AuditScope;
pub(super) use crate::store::audit_draft::AuditScope::{
    AllTeamsAudit, ClusterAudit, TeamAudit, Unaudited,
};

pub(crate) const JSON: &str = "application/json";
pub(crate) const EVENT_STREAM: &str = "text/event-stream";

type Text = &'static str;

pub(crate) struct Row {
    /// In lower case, as in OpenAPI.
    pub(crate) method: Text,
    pub(crate) path: Text,
    pub(crate) rule: Rule,
    pub(crate) audit: AuditScope,
    pub(crate) cost: Cost,
    pub(crate) handler: MethodRouter<Controller>,
    pub(crate) summary: Text,
    pub(crate) note: Text,
    /// The role that the handler checks, and on what.
    pub(crate) checked: Option<(Role, Text)>,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) request: Option<Content>,
    pub(crate) body_limit: BodyLimit,
    /// The alternatives for a successful response. Without any, its body is empty.
    pub(crate) responses: Vec<Content>,
    /// Whether the response can be `101 Switching Protocols`.
    pub(crate) upgrades: bool,
}

pub(crate) struct Parameter {
    /// `query` or `header`.
    pub(crate) location: Text,
    pub(crate) name: Text,
    pub(crate) is_required: bool,
    pub(crate) schema: SchemaFn,
    pub(crate) description: Text,
}

pub(crate) struct Content {
    pub(crate) media_type: Text,
    /// The type of the JSON body, or of each event's data. `None` for other bytes.
    pub(crate) schema: Option<SchemaFn>,
}

macro_rules! constructors {
    ($($method:ident),*) => {$(
        pub(crate) fn $method<H, T>(path: Text, rule: Rule, audit: AuditScope, cost: Cost, handler: H, summary: Text) -> Row
        where
            H: Handler<T, Controller>,
            T: 'static,
        {
            Row::new(stringify!($method), path, rule, audit, cost, routing::$method(handler), summary)
        }
    )*};
}
constructors!(get, post, put, patch, delete);

impl Row {
    fn new(
        method: Text,
        path: Text,
        rule: Rule,
        audit: AuditScope,
        cost: Cost,
        handler: MethodRouter<Controller>,
        summary: Text,
    ) -> Self {
        Self {
            method,
            path,
            rule,
            audit,
            cost,
            handler,
            summary,
            note: "",
            checked: None,
            parameters: Vec::new(),
            request: None,
            body_limit: BodyLimit::SMALL,
            responses: Vec::new(),
            upgrades: false,
        }
    }

    /// Documents the role that the handler checks, where the rule cannot. `object` continues "ROLE on …".
    pub(crate) fn checks(self, role: Role, object: Text) -> Self {
        Self { checked: Some((role, object)), ..self }
    }

    /// Documents that the handler leaves out what the caller cannot see.
    pub(crate) fn filtered(self) -> Self {
        self.checks(Role::Viewer, "each listed object's app")
    }

    /// Adds sentences to the summary.
    pub(crate) fn note(self, note: Text) -> Self {
        Self { note, ..self }
    }

    pub(crate) fn query<T: JsonSchema>(self, name: Text, description: Text) -> Self {
        self.parameter::<T>("query", name, false, description)
    }

    pub(crate) fn required_query<T: JsonSchema>(self, name: Text, description: Text) -> Self {
        self.parameter::<T>("query", name, true, description)
    }

    pub(crate) fn header<T: JsonSchema>(self, name: Text, description: Text) -> Self {
        self.parameter::<T>("header", name, false, description)
    }

    /// The request has a JSON body.
    pub(crate) fn takes<T: JsonSchema>(self) -> Self {
        let schema: SchemaFn = SchemaGenerator::subschema_for::<T>;
        Self { request: Some(Content { media_type: JSON, schema: Some(schema) }), ..self }
    }

    /// The request has another body.
    pub(crate) fn uploads(self, media_type: Text) -> Self {
        Self { request: Some(Content { media_type, schema: None }), ..self }
    }

    /// Replaces the default limits of the request body.
    pub(crate) fn limit(self, body_limit: BodyLimit) -> Self {
        Self { body_limit, ..self }
    }

    /// The response can be JSON. A second call adds an alternative.
    pub(crate) fn returns<T: JsonSchema>(self) -> Self {
        self.responds(JSON, Some(SchemaGenerator::subschema_for::<T>))
    }

    /// The response can be server-sent events.
    pub(crate) fn streams<T: JsonSchema>(self) -> Self {
        self.responds(EVENT_STREAM, Some(SchemaGenerator::subschema_for::<T>))
    }

    /// The response can be a file, or a stream in another format.
    pub(crate) fn downloads(self, media_type: Text) -> Self {
        self.responds(media_type, None)
    }

    /// The connection can switch to the attach protocol.
    pub(crate) fn upgrades(self) -> Self {
        Self { upgrades: true, ..self }
    }

    /// Gives the handler a request extension that all its requests share.
    pub(crate) fn extension(self, value: impl Clone + Send + Sync + 'static) -> Self {
        Self { handler: self.handler.layer(axum::Extension(value)), ..self }
    }

    fn parameter<T: JsonSchema>(
        mut self,
        location: Text,
        name: Text,
        is_required: bool,
        description: Text,
    ) -> Self {
        let schema = SchemaGenerator::subschema_for::<T>;
        self.parameters.push(Parameter { location, name, is_required, schema, description });
        self
    }

    fn responds(mut self, media_type: Text, schema: Option<SchemaFn>) -> Self {
        self.responses.push(Content { media_type, schema });
        self
    }
}
