//! Tests the options that take a duration.

use cli::internals::commands::Command;
use controller_api::duration::{self, DurationError};

use crate::demo::Demo;
use crate::duration_grammar::durations;

#[test]
fn all_options_have_the_same_grammar() {
    let mut all = Vec::new();
    for command in Command::ALL {
        let mut definition = command.definition();
        definition.build();
        all.extend(durations(&definition, command.name()));
    }
    assert!(all.len() > 20, "{all:#?}");
    let others = Vec::from_iter(all.iter().filter(|it| !it.1).map(|it| it.0.as_str()));
    // This command parses its argument later, to keep the original client's error.
    assert_eq!(others, ["deployment timeout: timeout"], "use `controller_api::duration`");
}

#[test]
fn a_bare_number_has_the_unit_of_its_option_and_nothing_is_rounded() {
    assert_eq!(duration::positive_seconds("1m30"), Ok(90));
    assert_eq!(duration::seconds::<u32>("0"), Ok(0));
    assert_eq!(duration::with_unit("200y"), Ok(200 * 365 * 86_400));
    assert_eq!(["7", "7d", "168h"].map(duration::days), [Ok(7); 3]);
    assert_eq!(duration::days("36h"), Err(DurationError::PartialDay));
    assert_eq!(duration::days("65536"), Err(DurationError::TooLong));
    assert_eq!(duration::seconds::<u32>("137y"), Err(DurationError::TooLong));
    assert_eq!(duration::seconds::<u32>(""), Err(DurationError::Syntax));
    assert_eq!(duration::with_unit("999999999999y"), Err(DurationError::TooLong));
    assert_eq!(duration::with_unit("90"), Err(DurationError::MissingUnit));
    assert_eq!(duration::with_unit("0d"), Err(DurationError::Zero));
}

#[tokio::test]
async fn durations_reach_the_controller_in_seconds() {
    let demo = Demo::start().await;
    demo.succeeds("-a demo deployment timeout 1m30s").await;
    demo.check("-a demo deployment timeout", 0, &["1| 90"]).await;

    demo.succeeds("-a demo route add a.gold.test --response-timeout 1m30s --hsts 1y").await;
    let routes = demo.json("-a demo route --json").await;
    assert_eq!(routes[0]["settings"]["response_timeout"], 90, "{routes}");
    assert_eq!(routes[0]["settings"]["hsts"], 31_536_000);

    demo.succeeds("-a demo check set web --command up --restart-after 1h").await;
    assert_eq!(demo.release("demo").await["meta"]["restart-after:web"], "3600");

    let token = demo.json("token create ci --json -a demo --role viewer --expires 90s").await;
    let token: controller_api::IssuedToken = serde_json::from_value(token).unwrap();
    let left = token.token.expires_at.unwrap().0 - chrono::Utc::now();
    assert!((30..=90).contains(&left.num_seconds()), "{left}");
}
