//! Sends the requests of a case as each caller, and collects what is wrong with the responses.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::Role;
use serde_json::{Value, json};

use super::callers::{Caller, Callers, PASSWORD};
use super::case::{Case, Needs};
use super::document::{members, referenced_name};
use super::snapshot::Snapshot;
use super::world::{Objects, PASSWORD_HASH, Reply, World, fill, fill_with};
use crate::support::Redaction;

pub(super) struct Checks<'a> {
    pub(super) world: &'a World,
    pub(super) callers: &'a Callers<'a>,
    pub(super) snapshot: Snapshot,
    pub(super) findings: BTreeSet<String>,
    /// The response for an unknown path, by credential.
    pub(super) unknown_path: BTreeMap<&'a str, String>,
}

impl<'a> Checks<'a> {
    pub(super) async fn run(&mut self, case: &Case) {
        let before = self.rows(case).await;
        self.refuse_credentials(case).await;
        let permitted = self.refuse_roles(case).await;
        let after = self.rows(case).await;
        self.compare_rows(case, "refused requests", &before, &after);
        let request = fill_with(&case.template, &self.world.own);
        for caller in permitted {
            let reply = self.send(case, caller, &request).await;
            if reply.answer.status != case.status {
                self.report(case, &format!("{} got {}", caller.name, reply.answer.line()));
            }
            self.restore(case).await;
        }
        for name in ["team-admin", "app-admin"] {
            let caller = self.callers.member(name);
            if case.permits(caller) {
                for template in self.with_optional_ids(case) {
                    self.try_hidden_objects(case, caller, &template).await;
                }
            }
        }
    }

    /// Without a valid credential, an endpoint responds like a path that does not exist.
    async fn refuse_credentials(&mut self, case: &Case) {
        let Callers { anonymous, build, invalid, .. } = self.callers;
        if case.needs == Needs::Nothing {
            return;
        }
        let request = fill_with(&case.template, &self.world.own);
        let build = Some(build).filter(|_| !case.is_for_builds);
        for caller in invalid.iter().chain([anonymous]).chain(build) {
            let reply = self.world.send(&caller.authorization, &request, &case.headers, None).await;
            if !self.unknown_path.contains_key(caller.name.as_str()) {
                let unknown = self.world.send(&caller.authorization, "GET /unknown", &[], None);
                self.unknown_path.insert(&caller.name, show(&unknown.await));
            }
            let shown = show(&reply);
            if reply.answer.status != 401
                || shown != self.unknown_path[caller.name.as_str()]
                || !shown.contains("flynn login")
            {
                self.report(case, &format!("{} got {shown}", caller.name));
            }
        }
    }

    /// Returns the callers that are permitted.
    async fn refuse_roles(&mut self, case: &Case) -> Vec<&'a Caller<'a>> {
        let (callers, world) = (self.callers, self.world);
        if case.needs == Needs::Nothing {
            return vec![&callers.anonymous];
        }
        if case.needs == Needs::Password {
            return vec![&callers.person];
        }
        let (mut permitted, refused): (Vec<_>, Vec<_>) =
            callers.members.iter().partition(|caller| case.permits(caller));
        let request = fill_with(&case.template, &world.own);
        for caller in refused {
            let answer = self.send(case, caller, &request).await.answer;
            let names_role = answer.body.contains(&format!("role {}", case.needs.role()));
            let is_refused = match case.needs.is_on_team() && !caller.is_in_team {
                true => [400, 403, 404].contains(&answer.status),
                false if case.is_private => answer.status == 404,
                false => answer.status == 403 && (names_role || case.is_unlimited),
            };
            if !is_refused {
                self.report(case, &format!("{} got {}", caller.name, answer.line()));
            }
        }
        let stranger = &callers.stranger;
        if !case.template.contains('$') && case.needs != Needs::ClusterAdmin {
            permitted.push(stranger);
            return permitted;
        }
        let missing = fill_with(&case.template, &world.missing);
        let missing = normalize(&self.send(case, stranger, &missing).await, &world.missing);
        for objects in [&world.own, &world.system] {
            let reply = self.send(case, stranger, &fill_with(&case.template, objects)).await;
            let shown = normalize(&reply, objects);
            if shown != missing || (reply.answer.status < 400 && !case.is_filter) {
                let app = &objects["app"];
                self.report(
                    case,
                    &format!("the stranger got {shown} for {app}; missing: {missing}"),
                );
            }
        }
        permitted
    }

    /// The request, and one more for each ID field of its schema that it does not have. Each comes with the
    /// positions of the placeholders to replace.
    fn with_optional_ids(&self, case: &Case) -> Vec<(String, std::ops::Range<usize>)> {
        let count = case.template.matches('$').count();
        let mut templates = vec![(case.template.clone(), 0..count)];
        let Some((line, body)) = case.template.split_once('\n') else { return templates };
        let Ok(body) = serde_json::from_str::<Value>(body) else { return templates };
        let document = &self.world.document;
        let schema = document.operation(line).request_schema();
        for (field, definition) in members(&document.resolve(schema)["properties"]) {
            if body.get(field).is_some() || !definition.to_string().contains(r#""format":"uuid""#) {
                continue;
            }
            let placeholder = match (field.as_str(), referenced_name(schema).unwrap()) {
                ("app" | "app_id", _) | ("id", "App") => "$app_id",
                ("release", _) | ("id", "Release" | "ScaleRequest") => "$release",
                ("base", "NewBuildDeployment") => "$old_release",
                ("artifact" | "artifacts", _) => "$artifact",
                ("resource" | "replace", "OperationRequest") => "$resource",
                ("id", "Route") => "$route",
                ("sealed_for", "Volume") => "$volume",
                (_, name) => panic!("the ID in {name}.{field} has no placeholder"),
            };
            let mut body = body.clone();
            let is_list = definition["type"] == "array";
            body[field] = if is_list { json!([placeholder]) } else { json!(placeholder) };
            templates.push((format!("{line}\n{body}"), count..count + 1));
        }
        templates
    }

    /// Puts a hidden object into one position at a time. The response must be that for a missing object, and the
    /// hidden one must not change.
    async fn try_hidden_objects(
        &mut self,
        case: &Case,
        caller: &Caller<'_>,
        (template, positions): &(String, std::ops::Range<usize>),
    ) {
        let World { own, missing, sibling, foreign, system, .. } = self.world;
        let hidden = if caller.is_in_team { vec![foreign, system] } else { vec![sibling] };
        let mut rows = self.rows(case).await;
        for position in positions.clone() {
            let with = |objects: &Objects| {
                fill(template, |at, name| if at == position { &objects[name] } else { &own[name] })
            };
            let reference = self.send(case, caller, &with(missing)).await;
            let succeeds = case.is_change() && reference.answer.status < 400;
            if succeeds {
                self.restore(case).await;
                rows = self.rows(case).await;
            }
            for objects in hidden.iter().filter(|objects| with(objects) != with(own)) {
                let request = with(objects);
                let reply = self.send(case, caller, &request).await;
                let (got, want) = (normalize(&reply, objects), normalize(&reference, missing));
                if reply.answer.status != reference.answer.status || (!succeeds && got != want) {
                    let name = &caller.name;
                    self.report(case, &format!("{name} got {got} for {request}; missing: {want}"));
                }
                let [mut before, mut after] = [rows.clone(), self.rows(case).await];
                let is_changed = before != after;
                if succeeds {
                    for rows in [&mut before, &mut after] {
                        rows.retain(|row| self.identifiers(objects).any(|it| row.contains(it)));
                    }
                }
                self.compare_rows(case, &request, &before, &after);
                if is_changed {
                    self.restore(case).await;
                    rows = self.rows(case).await;
                }
            }
        }
    }

    /// Sends a request, and checks the response against the schema and for leaks.
    async fn send(&mut self, case: &Case, caller: &Caller<'_>, request: &str) -> Reply {
        let document = &self.world.document;
        let reply =
            self.world.send(&caller.authorization, request, &case.headers, case.until).await;
        let answer = &reply.answer;
        let operation = document.operation(case.line());
        let checked =
            document.check_response(operation, answer.status, &answer.content_type, &answer.body);
        if let Err(error) = checked {
            self.report(case, &format!("{} differs from the schema: {error}", answer.status));
        }
        if answer.status >= 500 && answer.status != case.status {
            self.report(case, &format!("{} got {} for {request}", caller.name, answer.line()));
        }
        for leak in self.leaks(caller, request, &show(&reply)) {
            self.report(case, &leak);
        }
        reply
    }

    /// What the caller must not see in a response to this request.
    pub(super) fn leaks(&self, caller: &Caller<'_>, request: &str, response: &str) -> Vec<String> {
        // The logs record a promotion with the name and the build of its source.
        let mut response = response.to_owned();
        if request.is_empty() || request.starts_with("GET /audit") {
            response = response
                .replace("Promote siblingapp", "")
                .replace(&self.world.sibling["artifact"], "");
        }
        let mut forbidden = Vec::from([PASSWORD_HASH, PASSWORD, "set-cookie:"].map(str::to_owned));
        let tokens = self.callers.members.iter().map(|it| it.authorization.replace("Bearer ", ""));
        forbidden.extend(tokens);
        if caller.role < Some(Role::ClusterAdmin) {
            forbidden.extend(self.world.admin_secrets.iter().cloned());
        }
        if caller.role == Some(Role::Viewer) {
            forbidden.push("SECRET-".to_owned());
        }
        for objects in &caller.hidden {
            forbidden.push(format!("SECRET-{}", objects["app"]));
            // The team of an app is no secret to those who see the app.
            let identifiers = objects.values().filter(|it| !request.contains(*it));
            let is_own = |value: &String| self.world.own.values().any(|own| own == value);
            forbidden
                .extend(identifiers.filter(|it| caller.role.is_none() || !is_own(it)).cloned());
        }
        let found = forbidden.iter().filter_map(|secret| {
            let at = response.find(secret)?;
            let context = &response[response.floor_char_boundary(at.saturating_sub(80))..at];
            Some(format!("{} saw {secret} after {context}", caller.name))
        });
        found.take(1).collect()
    }

    /// The names and IDs that only these objects have.
    fn identifiers<'o>(&'o self, objects: &'o Objects) -> impl Iterator<Item = &'o String> {
        objects.iter().filter(|(name, value)| self.world.own[*name] != **value).map(|(_, it)| it)
    }

    async fn rows(&self, case: &Case) -> Vec<String> {
        if case.is_change() { self.snapshot.rows(&self.world.server).await } else { Vec::new() }
    }

    async fn restore(&self, case: &Case) {
        if case.is_change() {
            self.snapshot.restore(&self.world.server).await;
        }
    }

    fn compare_rows(&mut self, case: &Case, cause: &str, before: &[String], after: &[String]) {
        let [before, after] = [before, after].map(|rows| rows.iter().collect::<BTreeSet<_>>());
        if let Some(row) = before.symmetric_difference(&after).next() {
            self.report(case, &format!("{cause} changed {row}"));
        }
    }

    fn report(&mut self, case: &Case, finding: &str) {
        self.findings.insert(format!("{}: {:.700}", case.line(), finding.replace('\n', " ")));
    }
}

fn show(reply: &Reply) -> String {
    let answer = &reply.answer;
    format!("{} {} {}\n{}", answer.status, answer.content_type, reply.headers, answer.body)
}

/// A response with placeholders in place of these objects, and without other IDs and times.
fn normalize(reply: &Reply, objects: &Objects) -> String {
    let mut objects: Vec<_> = objects.iter().collect();
    objects.sort_by_key(|(_, value)| std::cmp::Reverse(value.len()));
    let replace = |text: String, (name, value): (&&str, &String)| text.replace(value, name);
    Redaction::default().redact(&objects.into_iter().fold(show(reply), replace))
}
