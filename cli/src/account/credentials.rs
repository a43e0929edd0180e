//! Reads passwords and one-time codes. A password is never an argument, where other users and shell histories see it.

use controller_api::{ClientError, MIN_PASSWORD_LENGTH, REASON_TOTP_REQUIRED};

use crate::context::Context;
use crate::error::{Error, Result};

const STDIN: &str = "--password-stdin";

#[derive(Debug, clap::Args)]
pub(crate) struct Credentials {
    /// Read passwords from stdin, one per line, instead of prompting
    #[arg(long)]
    password_stdin: bool,
    /// The code of your authenticator app or a recovery code, instead of prompting
    #[arg(long, value_name = "code")]
    totp: Option<String>,
}

impl Credentials {
    /// The code of `--totp`.
    pub(crate) fn given_code(&self) -> Option<&str> {
        self.totp.as_deref()
    }

    /// Reads an existing password. `what` is the prompt.
    pub(crate) fn password(&self, what: &str, context: &mut Context<'_>) -> Result<String> {
        if self.password_stdin {
            context.read_line(what)
        } else {
            context.prompt_secret(what, STDIN)
        }
    }

    pub(crate) fn new_password(&self, context: &mut Context<'_>) -> Result<String> {
        let password = self.password("new password", context)?;
        if password.chars().count() < MIN_PASSWORD_LENGTH {
            return Err(Error::msg(format!(
                "the new password must have at least {MIN_PASSWORD_LENGTH} characters"
            )));
        }
        if !self.password_stdin && context.prompt_secret("new password again", STDIN)? != password {
            return Err(Error::msg("the passwords do not match"));
        }
        Ok(password)
    }

    /// Sends `request`, and repeats it with a one-time code if the account requires one.
    pub(crate) async fn with_totp<T>(
        &self,
        request: impl AsyncFn(Option<String>) -> Result<T, ClientError>,
        context: &mut Context<'_>,
    ) -> Result<T> {
        match request(self.totp.clone()).await {
            Err(error) if error.api().and_then(|it| it.reason()) == Some(REASON_TOTP_REQUIRED) => {
                Ok(request(Some(context.prompt("one-time code or recovery code", "--totp CODE")?))
                    .await?)
            }
            result => Ok(result?),
        }
    }

    /// Reads the code that confirms a new TOTP secret.
    pub(crate) fn first_code(&self, context: &mut Context<'_>) -> Result<String> {
        if self.password_stdin {
            return context.read_line("one-time code");
        }
        context.prompt("one-time code", STDIN)
    }
}
