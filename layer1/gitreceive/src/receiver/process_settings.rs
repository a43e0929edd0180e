//! Reads the health checks, stop timeouts and deployment strategy of `app.json`. The controller applies them.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{
    BuildSettings, HealthCheck, Port, ProcessType, Service, SettingError, Strategy,
};
use slug::AppJson;

use super::ReceiveError;
use super::app_json::printable;

/// Validates the file's settings, so that a mistake fails the push before the build.
pub(super) fn read(file: &AppJson) -> Result<BuildSettings, ReceiveError> {
    let invalid = |key: &str, name: &str, error: SettingError| {
        ReceiveError::Setting(format!("{key}.{}: {error}", printable(name)))
    };
    let port = Port { service: Some(Service::default()), ..Port::default() };
    let mut process = ProcessType { ports: vec![port], ..ProcessType::default() };
    let mut checks = BTreeMap::new();
    for (name, check) in &file.checks {
        let slug::HttpCheck { path, host, content: expect_text, headers, timeout, startup_only } =
            check.clone();
        let timeout = Duration::from_secs(timeout).into();
        let check = HealthCheck {
            path,
            host,
            expect_text,
            headers,
            timeout,
            startup_only,
            ..HealthCheck::default()
        };
        process.set_check(Some(check)).map_err(|error| invalid("healthchecks", name, error))?;
        checks.extend(process.check().map(|check| (name.clone(), check.clone())));
    }
    for (name, timeout) in &file.stop_timeouts {
        let set = process.set_stop_timeout(Some(Duration::from_secs((*timeout).into())));
        set.map_err(|error| invalid("formation", name, error))?;
    }
    let strategy = file.strategy.as_deref().map(Strategy::for_apps).transpose();
    let strategy = strategy.map_err(ReceiveError::Setting)?;
    Ok(BuildSettings {
        checks,
        stop_timeouts: file.stop_timeouts.clone(),
        strategy,
        ..BuildSettings::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"{"healthchecks": {"web": [{"path": "/up"}]}, "formation": {"worker": {"stop_timeout": 90}},
        "deployment_strategy": "one-by-one"}"#;

    #[test]
    fn settings_are_validated() {
        let settings = read(&AppJson::parse(FILE).unwrap()).unwrap();
        assert_eq!(
            (&settings.checks["web"].path[..], settings.stop_timeouts["worker"]),
            ("/up", 90)
        );
        assert_eq!(settings.strategy, Some(Strategy::OneByOne));
        for (from, to, want) in [
            ("/up", "up", "app.json: healthchecks.web: invalid path \"up\""),
            (
                "90",
                "901",
                "app.json: formation.worker: invalid stop timeout: expected 1 to 900 seconds",
            ),
            ("one-by-one", "sirenia", "app.json: invalid strategy \"sirenia\""),
        ] {
            let error = read(&AppJson::parse(&FILE.replace(from, to)).unwrap()).unwrap_err();
            assert!(error.to_string().starts_with(want), "{error}");
        }
    }
}
