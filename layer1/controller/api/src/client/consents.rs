//! The risks that were accepted for an app.

use http::Method;
use kit_http::{ClientError, Request};

use super::{Client, path};
use crate::{Consent, NewConsent, Risk};

type Result<T> = std::result::Result<T, ClientError>;

impl Client {
    pub async fn consents(&self, app: &str) -> Result<Vec<Consent>> {
        self.http.get_json(&path(&["apps", app, "consents"])).await
    }

    /// `subject` is empty for the whole app.
    pub async fn add_consent(&self, app: &str, risk: Risk, subject: &str) -> Result<Consent> {
        let consent = NewConsent { risk, subject: subject.to_owned() };
        self.http.post_json(&path(&["apps", app, "consents"]), &consent).await
    }

    /// Removes the consents to a risk, whatever their subjects, and returns them.
    pub async fn remove_consent(&self, app: &str, risk: Risk) -> Result<Vec<Consent>> {
        let path = path(&["apps", app, "consents", risk.as_str()]);
        self.http.call(Request::new(Method::DELETE, &path)).await
    }
}
