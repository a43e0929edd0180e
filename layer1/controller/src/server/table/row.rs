//! One endpoint of the route table. Types are written in the notation of [`super::schema`].

use axum::handler::Handler;
use axum::routing::{self, MethodRouter};
use controller_api::Role;

use crate::identity::auth::Rule;
use crate::request::body_limit::BodyLimit;
use crate::state::Controller;

pub(crate) const JSON: &str = "application/json";
pub(crate) const EVENT_STREAM: &str = "text/event-stream";

type Text = &'static str;

pub(crate) struct Row {
    /// In lower case, as in OpenAPI.
    pub(crate) method: Text,
    pub(crate) path: Text,
    pub(crate) rule: Rule,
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
    pub(crate) requires_tls: bool,
}

pub(crate) struct Parameter {
    /// `query` or `header`.
    pub(crate) location: Text,
    /// A required parameter ends with `!`.
    pub(crate) name: Text,
    pub(crate) kind: Text,
    pub(crate) description: Text,
}

pub(crate) struct Content {
    pub(crate) media_type: Text,
    /// The type of the JSON body, or of each event's data. `None` for other bytes.
    pub(crate) kind: Option<Text>,
}

macro_rules! constructors {
    ($($method:ident),*) => {$(
        pub(crate) fn $method<H, T>(path: Text, rule: Rule, handler: H, summary: Text) -> Row
        where
            H: Handler<T, Controller>,
            T: 'static,
        {
            Row::new(stringify!($method), path, rule, routing::$method(handler), summary)
        }
    )*};
}
constructors!(get, post, put, delete);

impl Row {
    fn new(
        method: Text,
        path: Text,
        rule: Rule,
        handler: MethodRouter<Controller>,
        summary: Text,
    ) -> Self {
        Self {
            method,
            path,
            rule,
            handler,
            summary,
            note: "",
            checked: None,
            parameters: Vec::new(),
            request: None,
            body_limit: BodyLimit::SMALL,
            responses: Vec::new(),
            upgrades: false,
            requires_tls: false,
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

    pub(crate) fn query(mut self, name: Text, kind: Text, description: Text) -> Self {
        self.parameters.push(Parameter { location: "query", name, kind, description });
        self
    }

    pub(crate) fn header(mut self, name: Text, kind: Text, description: Text) -> Self {
        self.parameters.push(Parameter { location: "header", name, kind, description });
        self
    }

    /// The request has a JSON body.
    pub(crate) fn takes(self, kind: Text) -> Self {
        Self { request: Some(Content { media_type: JSON, kind: Some(kind) }), ..self }
    }

    /// The request has another body.
    pub(crate) fn uploads(self, media_type: Text) -> Self {
        Self { request: Some(Content { media_type, kind: None }), ..self }
    }

    /// Replaces the default limits of the request body.
    pub(crate) fn limit(self, body_limit: BodyLimit) -> Self {
        Self { body_limit, ..self }
    }

    /// The response can be JSON.
    pub(crate) fn returns(self, kind: Text) -> Self {
        self.responds(JSON, Some(kind))
    }

    /// The response can be server-sent events.
    pub(crate) fn streams(self, kind: Text) -> Self {
        self.responds(EVENT_STREAM, Some(kind))
    }

    /// The response can be a file, or a stream in another format.
    pub(crate) fn downloads(self, media_type: Text) -> Self {
        self.responds(media_type, None)
    }

    /// The connection can switch to the attach protocol.
    pub(crate) fn upgrades(self) -> Self {
        Self { upgrades: true, ..self }
    }

    /// Refuses plain HTTP, because the request or the response contains a password, a code or a link.
    pub(crate) fn requires_tls(self) -> Self {
        let refuse = axum::middleware::from_fn(crate::identity::plain_http::refuse);
        Self { handler: self.handler.route_layer(refuse), requires_tls: true, ..self }
    }

    /// Gives the handler a request extension that all its requests share.
    pub(crate) fn extension(self, value: impl Clone + Send + Sync + 'static) -> Self {
        Self { handler: self.handler.layer(axum::Extension(value)), ..self }
    }

    fn responds(mut self, media_type: Text, kind: Option<Text>) -> Self {
        self.responses.push(Content { media_type, kind });
        self
    }
}
