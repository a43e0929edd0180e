//! The stack that buildpacks build for. There is only one.

use controller_api::Release;
use kit_ids::ArtifactId;

use super::ReceiveError;
use crate::settings::Settings;

/// The variable `STACK` of builds.
pub(super) const NAME: &str = "heroku-24";
/// The variable `CF_STACK` of builds.
pub(super) const CLOUD_FOUNDRY_NAME: &str = "cflinuxfs3";
/// The stack's name in the metadata of releases.
pub(super) const STORED_NAME: &str = "heroku-18";

/// Refuses an app whose current release requests another stack.
pub(super) fn check(release: Option<&Release>) -> Result<(), ReceiveError> {
    let wanted = release.and_then(|release| release.env.get("FLYNN_STACK"));
    match wanted.map(String::as_str) {
        None | Some("" | NAME | STORED_NAME) => Ok(()),
        Some(other) => Err(ReceiveError::UnknownStack(other.to_owned())),
    }
}

/// The image in which slugs are built.
pub(super) fn builder(settings: &Settings) -> Result<ArtifactId, String> {
    settings.image("SLUGBUILDER_18_IMAGE_ID")
}

/// The image in which slugs run.
pub(super) fn runner(settings: &Settings) -> Result<ArtifactId, String> {
    settings.image("SLUGRUNNER_18_IMAGE_ID")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_stacks_are_refused() {
        assert!(check(None).is_ok());
        for (name, is_known) in [("heroku-18", true), ("heroku-24", true), ("cedar-14", false)] {
            let env = [("FLYNN_STACK".to_owned(), name.to_owned())].into();
            let release = Release { env, ..Release::default() };
            assert_eq!(check(Some(&release)).is_ok(), is_known, "{name}");
        }
    }
}
