//! Shows and edits receivers and silences with the user's rights on their Secret. The gateway does this so that the URLs
//! and tokens stay out of the browser, and so that the end of a silence does not depend on the browser's clock.

use super::user::User;
use jiff::Timestamp;
use kubus_api::problems::{NAMESPACE, Receiver, SETTINGS_NAME, Settings, Silence};
use kubus_proto::request::Method;
use kubus_proto::{ApiError, Reason};
use serde::Deserialize;
use serde_json::{Value, json};
use std::num::NonZeroU32;
use std::time::Duration;

/// How often the settings are edited if another client changes them meanwhile.
const ATTEMPTS_LIMIT: usize = 5;
/// Keeps one edit from filling the Secret.
const EDIT_LIMIT_BYTES: usize = 16 << 10;

/// The body of a request. The browser chooses the IDs, so a repeated request adds no second silence or test message.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
enum Edit {
    Add { name: String, receiver: Box<Receiver> },
    Remove { name: String },
    Test { name: String, id: String },
    Silence { id: String, namespace: String, object: String, reason: String, comment: String, seconds: NonZeroU32 },
    Unsilence { id: String },
}

impl Edit {
    fn apply(self, settings: &mut Settings, now: Timestamp) -> Result<(), ApiError> {
        match self {
            Self::Add { name, receiver } => {
                if settings.receivers.contains_key(&name) {
                    let message = format!("receiver {name} exists; to change it, run: kubus notify set {name}");
                    return Err(ApiError::new(Reason::AlreadyExists, message));
                }
                settings.receivers.insert(name, *receiver);
            }
            Self::Remove { name } => {
                settings.receivers.remove(&name);
            }
            Self::Test { name, id } => {
                let unknown = || ApiError::new(Reason::NotFound, format!("there is no receiver {name:?}"));
                settings.receivers.get_mut(&name).ok_or_else(unknown)?.test = Some(id);
            }
            Self::Silence { id, namespace, object, reason, comment, seconds } => {
                let until = now.checked_add(Duration::from_secs(seconds.get().into())).map_err(invalid)?;
                settings.silences.insert(id, Silence { namespace, object, reason, until, comment });
            }
            Self::Unsilence { id } => {
                settings.silences.remove(&id);
            }
        }
        settings.check().map_err(invalid)
    }
}

/// The receivers and the silences that have not ended.
pub(super) async fn list(user: &User) -> Result<Value, ApiError> {
    let (_, settings) = read(user).await?;
    Ok(without_credentials(&settings))
}

/// Saves one [`Edit`], and returns the new [`list`].
pub(super) async fn edit(user: &User, body: &[u8]) -> Result<Value, ApiError> {
    if body.len() > EDIT_LIMIT_BYTES {
        return Err(invalid(format!("the settings exceed {} KiB; shorten them", EDIT_LIMIT_BYTES >> 10)));
    }
    let edit: Edit = serde_json::from_slice(body)
        .map_err(|error| ApiError::new(Reason::BadRequest, format!("not an edit of the notifications: {error}")))?;
    for _ in 0..ATTEMPTS_LIMIT {
        let (stored, mut settings) = read(user).await?;
        edit.clone().apply(&mut settings, Timestamp::now())?;
        let (method, path) = if stored.is_null() { (Method::Post, collection_path()) } else { (Method::Put, path()) };
        match user.write(method, &path, &settings.to_secret(&stored)).await {
            Err(error) if matches!(error.reason, Reason::Conflict | Reason::AlreadyExists) => {}
            written => return written.map(|_| without_credentials(&settings)),
        }
    }
    Err(ApiError::new(Reason::Conflict, "the notification settings keep changing; try again"))
}

/// The Secret, which is null if it does not exist, and its content.
async fn read(user: &User) -> Result<(Value, Settings), ApiError> {
    let stored = match user.get(&path()).await {
        Err(error) if error.reason == Reason::NotFound => Value::Null,
        found => found?,
    };
    let mut settings = Settings::from_secret(&stored).map_err(invalid)?;
    let now = Timestamp::now();
    settings.silences.retain(|_, silence| silence.until > now);
    Ok((stored, settings))
}

fn without_credentials(settings: &Settings) -> Value {
    let receivers = settings.receivers.iter().map(|(name, receiver)| {
        json!({"name": name, "format": receiver.format, "server": receiver.origin(), "namespaces": receiver.namespaces,
            "severity": receiver.severity, "isPending": receiver.owner.is_none(), "test": receiver.test})
    });
    json!({"receivers": Vec::from_iter(receivers), "silences": settings.silences})
}

fn collection_path() -> String {
    format!("/api/v1/namespaces/{NAMESPACE}/secrets")
}

fn path() -> String {
    format!("{}/{SETTINGS_NAME}", collection_path())
}

fn invalid(cause: impl ToString) -> ApiError {
    ApiError::new(Reason::Invalid, cause.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(settings: &mut Settings, edit: &Value) -> Result<(), Reason> {
        let edit: Edit = serde_json::from_slice(edit.to_string().as_bytes()).map_err(|_| Reason::BadRequest)?;
        edit.apply(settings, Timestamp::UNIX_EPOCH).map_err(|error| error.reason)
    }

    #[test]
    fn receiver_is_validated_never_replaced_and_listed_without_credentials() {
        let add = |url: &str| json!({"add": {"name": "chat", "receiver": {"url": url, "token": "hidden"}}});
        assert_eq!(apply(&mut Settings::default(), &add("chat.test")), Err(Reason::Invalid));
        let mut settings = Settings::default();
        assert_eq!(apply(&mut settings, &add("https://hidden:hidden@chat.test/hidden?hidden")), Ok(()));
        assert_eq!(apply(&mut settings, &add("https://other.test/")), Err(Reason::AlreadyExists));
        let listed = without_credentials(&settings);
        assert_eq!(listed["receivers"][0]["server"], "https://chat.test");
        assert!(!listed.to_string().contains("hidden"), "{listed}");
    }

    #[test]
    fn silence_needs_its_whole_scope_and_can_be_repeated() {
        let mut settings = Settings::default();
        assert_eq!(apply(&mut settings, &json!({"silence": {"id": "a", "seconds": 60}})), Err(Reason::BadRequest));
        let silence = json!({"silence":
            {"id": "a", "namespace": "shop", "object": "", "reason": "", "comment": "", "seconds": 60}});
        for _ in 0..2 {
            assert_eq!(apply(&mut settings, &silence), Ok(()));
        }
        assert_eq!(Vec::from_iter(settings.silences.values().map(|silence| silence.until.as_second())), [60]);
    }
}
