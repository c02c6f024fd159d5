//! Reports a loaded image whose registry has another one under that name.
//!
//! Only the names that a pod wants pulled at each start are compared, so no registry is asked that a kubelet would not ask.

use super::LoadedImages;
use crate::image::login::Login;
use crate::image::reference::Reference;
use crate::pod::context::Context;
use kubus_api::image::{DIFFERS_FROM_REGISTRY, DIFFERS_REPEAT_INTERVAL, canonical_name};
use std::time::{Duration, Instant};

/// Docker Hub counts each comparison as a pull.
const COMPARISON_INTERVAL: Duration = Duration::from_hours(6);

/// A loaded name that would otherwise be pulled.
#[derive(Clone)]
pub(super) struct Hidden {
    reference: Reference,
    /// Those of the last pod that had any.
    logins: Vec<Login>,
    /// The IDs that the registry last had, and when it was asked.
    published: Vec<String>,
    asked: Option<Instant>,
}

impl LoadedImages {
    /// Notes that a pod with the policy `Always` got the loaded image.
    pub(in crate::image) fn note_skipped_pull(&self, reference: &Reference, logins: &[&Login]) {
        let new = || Hidden { reference: reference.clone(), logins: Vec::new(), published: Vec::new(), asked: None };
        let mut state = self.state();
        let hidden = state.hidden.entry(canonical_name(&reference.text)).or_insert_with(new);
        if !logins.is_empty() {
            hidden.logins = logins.iter().copied().cloned().collect();
        }
    }
}

/// A registry that lacks the name, or has not responded yet, hides nothing.
fn differs(loaded: &[String], published: &[String]) -> bool {
    !published.is_empty() && !published.iter().any(|id| loaded.contains(id))
}

/// Never returns.
pub(super) async fn follow(context: &Context, images: &LoadedImages) {
    loop {
        tokio::time::sleep(DIFFERS_REPEAT_INTERVAL).await;
        let mut names = Vec::new();
        let all = images.state().hidden.clone();
        for (name, hidden) in all {
            if compare(context, images, &name, hidden).await == Some(true) {
                names.push(name);
            }
        }
        if !names.is_empty() {
            let message = format!(
                "The registry has another image for {}, but pods get the loaded one; run: kubus image remove NAME",
                names.join(", ")
            );
            context.recorder.record_node(&images.node, true, DIFFERS_FROM_REGISTRY, message);
        }
    }
}

/// Whether the registry has another image. `None` if the name is no longer loaded.
async fn compare(context: &Context, images: &LoadedImages, name: &str, hidden: Hidden) -> Option<bool> {
    let loaded = images.state().wanted.get(name)?.platforms.get(&images.architecture)?.ids.clone();
    if hidden.asked.is_some_and(|asked| asked.elapsed() < COMPARISON_INTERVAL) {
        return Some(differs(&loaded, &hidden.published));
    }
    let published = context.images.published(&hidden.reference, hidden.logins, &images.architecture).await;
    let mut state = images.state();
    let current = state.hidden.get_mut(name)?;
    current.asked = Some(Instant::now());
    current.published = published.unwrap_or(hidden.published);
    Some(differs(&loaded, &current.published))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_published_image_is_reported() {
        let ids = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
        let verdicts =
            ["", "config", "variant config", "newer"].map(|published| differs(&ids("config index"), &ids(published)));
        assert_eq!(verdicts, [false, false, false, true]);
    }
}
