//! Applies the settings of `app.json` to a release.
//!
//! Commands change the same settings, and the later change wins. So the release's metadata records what the file said,
//! and a push applies a setting only if the file now says something else.

use std::collections::BTreeSet;
use std::time::Duration;

use controller_api::{App, BuildSettings, HealthCheck, Release, Strategy};

use super::declarations;

/// Metadata of releases: the [`BuildSettings`] that the last push applied, as JSON.
const META_APPLIED: &str = "app.json.settings";
/// The characters of a name that a warning shows.
const MAX_NAME: usize = 100;

/// What is left to do after [`apply`].
#[derive(Debug, Default, PartialEq)]
pub(super) struct Applied {
    /// The app's new strategy.
    pub(super) strategy: Option<Strategy>,
    pub(super) warnings: Vec<String>,
    pub(super) notes: Vec<String>,
}

/// Changes a new release of the app.
pub(super) fn apply(file: &BuildSettings, release: &mut Release, app: &App) -> Applied {
    let strategy = app.strategy.unwrap_or(Strategy::AllAtOnce);
    let before = release.meta.remove(META_APPLIED).unwrap_or_default();
    let before: BuildSettings = serde_json::from_str(&before).unwrap_or_default();
    let (mut now, mut applied) = (BuildSettings::default(), Applied::default());
    let names = file.checks.keys().chain(file.stop_timeouts.keys());
    let names: BTreeSet<&String> =
        names.chain(file.limits.keys()).chain(file.volumes.keys()).collect();
    for name in names.into_iter().filter(|name| !release.processes.contains_key(*name)) {
        let name: String = name.chars().filter(|c| !c.is_control()).take(MAX_NAME).collect();
        let text = format!("app.json has settings for {name}, which is not a process type");
        applied.warnings.push(text);
    }
    for (name, process) in &mut release.processes {
        let (old, new) = (before.checks.get(name), file.checks.get(name));
        // The file is probably unchanged, so a command's change stays.
        let is_kept = old != process.check() && new.map(as_recorded_before_0_5).as_ref() == old;
        let old = if is_kept { new } else { old };
        let what = format!("health check of {name}");
        let check = applied.decide(&what, old, new, process.check());
        match check.map_or(Ok(()), |check| process.set_check(check)) {
            Ok(()) => now.checks.extend(new.map(|check| (name.clone(), check.clone()))),
            Err(error) => {
                applied.warnings.push(format!("ignoring the {what} in app.json: {error}"))
            }
        }
        let (old, new) = (before.stop_timeouts.get(name), file.stop_timeouts.get(name));
        let (what, actual) = (format!("stop timeout of {name}"), process.stop_timeout.duration());
        let [old_timeout, new_timeout] = [old, new].map(|it| it.copied().map(seconds));
        if let Some(timeout) =
            applied.decide(&what, old_timeout.as_ref(), new_timeout.as_ref(), Some(&actual))
        {
            process.stop_timeout = timeout.unwrap_or_default().into();
        }
        now.stop_timeouts.extend(new.map(|timeout| (name.clone(), *timeout)));
    }
    now.limits = declarations::limits(&before, file, release, &mut applied);
    now.volumes = declarations::volumes(&before, file, release, app, &mut applied);
    now.files = declarations::files(&before, file, release, &mut applied);
    declarations::expose_ports(file, release, app);
    let (old, new) = (before.strategy.as_ref(), file.strategy.as_ref());
    let new = applied.decide("deployment strategy", old, new, Some(&strategy));
    applied.strategy = new.map(|new| new.unwrap_or(Strategy::AllAtOnce));
    now.strategy = file.strategy;
    if now != BuildSettings::default() {
        release.meta.extend(serde_json::to_string(&now).map(|it| (META_APPLIED.to_owned(), it)));
    }
    applied
}

/// Gives `config`, the release of an app without code, the record of those settings of `app.json` that commands have
/// changed in its kept `build`. The next push then keeps these changes, and applies the rest of the file again.
pub fn record_overridden(build: &Release, config: &mut Release) {
    let record = build.meta.get(META_APPLIED).and_then(|text| serde_json::from_str(text).ok());
    let mut record: BuildSettings = record.unwrap_or_default();
    let process = |name: &String| build.processes.get(name);
    record.checks.retain(|name, check| process(name).is_some_and(|it| it.check() != Some(&*check)));
    record.stop_timeouts.retain(|name, timeout| {
        process(name).is_some_and(|it| it.stop_timeout.duration() != seconds(*timeout))
    });
    declarations::retain_overridden(&mut record, build);
    // The app gets its strategy only from a successful deployment.
    record.strategy = None;
    config.meta.remove(META_APPLIED);
    if record != BuildSettings::default() {
        config.meta.extend(serde_json::to_string(&record).map(|it| (META_APPLIED.to_owned(), it)));
    }
}

impl Applied {
    /// The value to set, if any, given the file's `old` and `new` value. `Some(None)` restores the default of a setting
    /// that was removed from the file, unless a command has changed it since.
    pub(super) fn decide<T: Clone + PartialEq>(
        &mut self,
        what: &str,
        old: Option<&T>,
        new: Option<&T>,
        actual: Option<&T>,
    ) -> Option<Option<T>> {
        if old != new {
            return (new.is_some() || actual == old).then(|| new.cloned());
        }
        if new.is_some() && actual != new {
            self.notes.push(format!("Keeping the {what}, which was changed after app.json set it"));
        }
        None
    }
}

/// Without the keys of `app.json` that earlier versions ignored.
fn as_recorded_before_0_5(check: &HealthCheck) -> HealthCheck {
    let HealthCheck { timeout, headers, startup_only, .. } = HealthCheck::default();
    HealthCheck { timeout, headers, startup_only, ..check.clone() }
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"{"checks": {"web": {"type": "http", "path": "/up"}}, "stop_timeouts": {"worker": 90},
        "strategy": "one-by-one"}"#;

    fn release() -> Release {
        let json = r#"{"processes": {"web": {"ports": [{"service": {"name": "demo-web"}}]}, "worker": {}}}"#;
        serde_json::from_str(json).unwrap()
    }

    fn push(file: &str, release: &mut Release, strategy: Strategy) -> Applied {
        apply(
            &serde_json::from_str(file).unwrap(),
            release,
            &App { strategy: Some(strategy), ..App::default() },
        )
    }

    fn state(release: &Release) -> (&str, u64) {
        let path = release.processes["web"].check().map_or("", |check| &check.path);
        (path, release.processes["worker"].effective_stop_timeout().as_secs())
    }

    #[test]
    fn settings_follow_the_file() {
        let mut release = release();
        let applied = push(FILE, &mut release, Strategy::AllAtOnce);
        assert_eq!(applied, Applied { strategy: Some(Strategy::OneByOne), ..Applied::default() });
        assert_eq!(state(&release), ("/up", 90));
        assert_eq!(push(FILE, &mut release, Strategy::OneByOne), Applied::default());
        let applied = push("{}", &mut release, Strategy::OneByOne);
        assert_eq!((state(&release), applied.strategy), (("", 30), Some(Strategy::AllAtOnce)));
        assert!(release.meta.is_empty());
    }

    #[test]
    fn a_command_wins_until_the_file_changes() {
        let mut release = release();
        push(FILE, &mut release, Strategy::AllAtOnce);
        release.processes.get_mut("worker").unwrap().set_stop_timeout(Some(seconds(5))).unwrap();
        let applied = push(FILE, &mut release, Strategy::InBatches);
        assert_eq!((state(&release), applied.strategy, applied.notes.len()), (("/up", 5), None, 2));
        let mut without_file = release.clone();
        assert_eq!(push("{}", &mut without_file, Strategy::InBatches), Applied::default());
        assert_eq!(state(&without_file), ("", 5));
        push(&FILE.replace("90", "60"), &mut release, Strategy::InBatches);
        assert_eq!(state(&release), ("/up", 60));
    }

    #[test]
    fn keys_that_older_versions_ignored_undo_no_command() {
        let file = FILE.replace(r#""/up""#, r#""/up", "startup_only": true"#);
        let mut release = release();
        push(FILE, &mut release, Strategy::OneByOne);
        let mut unset = release.clone();
        push(&file, &mut release, Strategy::OneByOne);
        assert!(release.processes["web"].check().unwrap().startup_only);
        unset.processes.get_mut("web").unwrap().set_check(None).unwrap();
        assert_eq!(push(&file, &mut unset, Strategy::OneByOne).notes.len(), 1);
        assert_eq!(state(&unset), ("", 90));
    }

    #[test]
    fn mistakes_are_reported() {
        let file = r#"{"checks": {"worker": {"path": "/"}, "wbe": {"path": "/"}}}"#;
        let text = push(file, &mut release(), Strategy::AllAtOnce).warnings.join("\n");
        assert!(
            text.contains("wbe, which is not a process type") && text.contains("no port"),
            "{text}"
        );
    }
}
