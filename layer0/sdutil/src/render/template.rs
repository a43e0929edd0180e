//! A template, and the values that it can use.
//!
//! Apps choose the addresses and metadata of their instances. So that none can add lines to the file, an instance with
//! a malformed address is left out, and so is metadata with control characters.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use discoverd_api::{Instance, ServiceName};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, Value};
use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, context};
use parking_lot::Mutex;

use super::watches::Snapshot;

pub(super) struct Template {
    name: String,
    environment: Environment<'static>,
}

impl Template {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let name = path.display().to_string();
        let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {name}"))?;
        let mut environment = Environment::new();
        let mut syntax = SyntaxConfig::builder();
        syntax.trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true);
        environment.set_syntax(syntax.build()?);
        environment.set_auto_escape_callback(|_| AutoEscape::None);
        environment.set_undefined_behavior(UndefinedBehavior::SemiStrict);
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        environment.add_global("env", Value::from_pairs(variables));
        environment.add_template_owned(name.clone(), text).context("invalid template")?;
        Ok(Self { name, environment })
    }

    /// Also returns the services that the template used. An unknown one appears to have no instances.
    pub(super) fn render(&self, known: Snapshot) -> (anyhow::Result<String>, BTreeSet<String>) {
        let used = Arc::new(Mutex::new(BTreeSet::new()));
        let names = used.clone();
        let service = Value::from_function(move |name: String, query: Kwargs| {
            if name.parse::<ServiceName>().is_err() {
                let message = format!("invalid service name {name:?}");
                return Err(Error::new(ErrorKind::InvalidOperation, message));
            }
            let pair = |key: &str| Ok((key.to_owned(), query.get::<Value>(key)?.to_string()));
            let meta = query.args().map(pair).collect::<Result<Vec<_>, Error>>()?;
            let instances = known.get(&name).into_iter().flatten();
            let instances = instances.filter(|instance| crate::services::matches(instance, &meta));
            let instances: Vec<Value> = instances.filter_map(|it| value(&name, it)).collect();
            names.lock().insert(name);
            Ok(Value::from(instances))
        });
        let template = self.environment.get_template(&self.name);
        let text = template.and_then(|template| template.render(context!(service)));
        (text.context("cannot render the template"), std::mem::take(&mut used.lock()))
    }
}

fn value(service: &str, instance: &Instance) -> Option<Value> {
    let host = instance.host().filter(|host| crate::is_host(host));
    let Some((host, port)) = host.zip(instance.port()) else {
        tracing::warn!(%service, addr = ?instance.addr, "skipping an instance: invalid address");
        return None;
    };
    let mut meta = instance.meta.clone();
    meta.retain(|key, value| !key.chars().chain(value.chars()).any(char::is_control));
    if meta.len() < instance.meta.len() {
        tracing::warn!(%service, addr = %instance.addr, "skipping metadata with control characters");
    }
    Some(context! {
        id => instance.id.as_str(),
        addr => instance.addr.as_str(),
        host => host,
        port => port,
        proto => instance.proto.as_str(),
        meta => Value::from_pairs(meta),
    })
}
