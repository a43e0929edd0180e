//! Unit tests of `config`.

use std::time::Duration;

use controller::{Config, ConfigError};

fn read(pairs: &[(&str, &str)]) -> Result<Config, ConfigError> {
    let pairs: Vec<_> = pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
    Config::from_env(move |name| {
        pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone())
    })
}

#[test]
fn the_environment_of_a_job_makes_a_configuration() {
    let database = ("DATABASE_URL", "postgres://u:secret-p@h/d");
    let config = read(&[
        ("AUTH_KEY", "secret-new,secret-old"),
        ("COMPONENT_KEY", "secret-own,secret-former"),
        database,
        ("PORT", "80"),
        ("EXTERNAL_IP", "10.0.0.2"),
        ("REGISTER", "true"),
    ]);
    let config = config.unwrap();
    assert_eq!(config.listen.to_string(), "0.0.0.0:80");
    assert_eq!(config.advertise.unwrap().to_string(), "10.0.0.2:80");
    assert!(config.keys.contains("secret-old"));
    assert_eq!(config.own_key(), "secret-own");
    assert!(!format!("{config:?}").contains("secret"), "{config:?}");
    assert!(matches!(read(&[database]), Err(ConfigError::NoKey)));
    assert!(matches!(read(&[("AUTH_KEY", ","), database]), Err(ConfigError::NoKey)));
    let bad = read(&[("AUTH_KEY", "k"), database, ("PORT", "x")]);
    assert!(matches!(bad, Err(ConfigError::Port(port)) if port == "x"));
    assert_eq!(config.history, Duration::from_secs(30 * 24 * 3600));
    for days in ["0", "-1", "x", "99999"] {
        let bad = read(&[("AUTH_KEY", "k"), database, ("HISTORY_DAYS", days)]);
        assert!(matches!(bad, Err(ConfigError::History(given)) if given == days));
    }
}
