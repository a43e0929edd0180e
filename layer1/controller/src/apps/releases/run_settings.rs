//! Keeps the settings that override an image consistent with the rest of a new release.

use controller_api::{
    App, META_RUN_SETTINGS, ProcessType, Release, RunSettings, SettingError, service_name,
};

use crate::error::{Error, Result};

/// Drops settings that a later change has replaced, and gives a process type with a command check a service. A job
/// counts as up once it is registered there.
pub(super) fn complete(app: &App, release: &mut Release, current: &Release) {
    // A release without code lacks the process types that its settings are for.
    if release.artifacts.is_empty() {
        return;
    }
    let named = [release.types_with_run_settings(), current.types_with_run_settings()].concat();
    for name in std::collections::BTreeSet::from_iter(named) {
        let (stated, old) = (release.run_settings(&name), current.run_settings(&name));
        let Some(process) = release.processes.get_mut(&name) else {
            release.set_run_settings(&name, &RunSettings::default());
            continue;
        };
        let mut settings = stated.clone();
        if let Some(before) = current.processes.get(&name) {
            // An app without code has no command that a build could change.
            if !current.artifacts.is_empty() {
                forget_replaced_command(&mut settings, process, &old, before);
            }
            forget_replaced_check(&mut settings, process, &old, before);
        }
        let has_port = process.ports.iter().any(|it| it.service_name() == Some(&process.service));
        if has_check(&settings) && process.service.is_empty() {
            process.service = service_name(&app.name, &name);
        } else if !has_check(&settings) && has_check(&old) && !has_port && !process.register {
            process.service.clear();
        }
        // Invalid metadata has to stay, so that `check` reports it.
        if settings != stated {
            release.set_run_settings(&name, &settings);
        }
    }
}

fn has_check(settings: &RunSettings) -> bool {
    settings.check.as_ref().is_some_and(|check| !check.disable)
}

/// The later change wins: a new command of the process type replaces the unchanged setting.
fn forget_replaced_command(
    settings: &mut RunSettings,
    process: &ProcessType,
    old: &RunSettings,
    before: &ProcessType,
) {
    if settings.command == old.command && process.args != before.args && !process.args.is_empty() {
        settings.command = command_in(&process.args, settings);
    }
}

/// Likewise, a new HTTP check replaces the unchanged command check.
fn forget_replaced_check(
    settings: &mut RunSettings,
    process: &ProcessType,
    old: &RunSettings,
    before: &ProcessType,
) {
    let is_http = process.check().is_some_and(|check| check.kind.starts_with("http"));
    if settings.check == old.check && is_http && process.check() != before.check() {
        settings.check = None;
    }
}

/// A build with an entrypoint puts it before the command in the type's arguments. It must not be added a second time.
fn command_in(args: &[String], settings: &RunSettings) -> Option<Vec<String>> {
    let (entrypoint, command) = settings.entrypoint.as_ref().zip(settings.command.as_ref())?;
    let rest = args.strip_prefix(entrypoint.as_slice())?;
    (!entrypoint.is_empty() || rest == command).then(|| rest.to_vec())
}

/// Checks the settings that differ from the current ones.
pub(super) fn check(release: &Release, current: &Release) -> Result<()> {
    for (name, text) in entries(release).filter(|(key, text)| current.meta.get(*key) != Some(text))
    {
        let name = name.trim_start_matches(META_RUN_SETTINGS);
        let settings = serde_json::from_str::<RunSettings>(text).map_err(|_| {
            Error::field("meta", format!("has invalid settings for process type {name:?}"))
        })?;
        settings.validate().map_err(|it| Error::invalid(format!("cannot change {name}: {it}")))?;
    }
    for (key, text) in &release.meta {
        if let Some(name) = key.strip_prefix(controller_api::META_RESTART_AFTER)
            && current.meta.get(key) != Some(text)
            && controller_api::parse_restart_after(text).is_none()
        {
            let error = SettingError::RestartAfter(controller_api::MAX_RESTART_AFTER.as_secs());
            return Err(Error::invalid(format!("cannot change {name:?}: {error}")));
        }
    }
    Ok(())
}

fn entries(release: &Release) -> impl Iterator<Item = (&String, &String)> {
    release.meta.iter().filter(|(key, _)| key.starts_with(META_RUN_SETTINGS))
}
