//! Unit tests of `apps::resources::tunnel`.

use controller::internals::tunnel::Slots;
use controller_api::tunnel::MAX_CONNECTIONS;
use kit_ids::AppId;

#[test]
fn connections_are_limited_per_app_per_team_and_in_total() {
    let (slots, mut open) = (Slots::default(), Vec::new());
    let refuser = |app: &AppId, team| slots.take(app, team).unwrap_err().message;
    for (team, next) in [("red", "the team"), ("blue", "the controller")] {
        for app in [AppId::random(), AppId::random()] {
            open.extend((0..MAX_CONNECTIONS).map(|_| slots.take(&app, team).unwrap()));
            assert!(refuser(&app, team).starts_with("the app has reached"));
        }
        assert!(refuser(&AppId::random(), team).starts_with(next));
    }
    open.pop();
    slots.take(&AppId::random(), "green").unwrap();
}
