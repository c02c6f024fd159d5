//! Linked scalars. When kustomize adds a label or annotation to several maps of an object, they share one value, and a
//! later change to any of them changes all. So a patch of a label from `commonLabels` also changes the selector.

use super::{Node, Scalar};
use std::rc::Rc;

/// Membership in a group of scalars that have one value.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::kustomize) struct Link {
    group: Rc<()>,
    /// Whether this member has a value that the others have yet to get.
    is_written: bool,
}

impl Scalar {
    /// Takes the place of `old`, with its quotes and its link.
    pub(in crate::kustomize) fn take_place_of(&mut self, old: &Self) {
        self.style = old.style;
        self.link.clone_from(&old.link);
        self.mark_written();
    }

    /// Changes the text. Linked scalars follow at the next [`Node::propagate`].
    pub(in crate::kustomize) fn write(&mut self, text: String) {
        self.text = text;
        self.mark_written();
    }

    fn mark_written(&mut self) {
        if let Some(link) = &mut self.link {
            link.is_written = true;
        }
    }
}

impl Node {
    /// Gives linked scalars the value that was written to one of them. Of several, the last in key order wins.
    pub(in crate::kustomize) fn propagate(&mut self) {
        let mut written: Vec<(Rc<()>, Scalar)> = Vec::new();
        self.for_each_scalar(&mut |scalar| {
            if let Some(link) = scalar.link.as_mut().filter(|link| link.is_written) {
                link.is_written = false;
                written.push((link.group.clone(), scalar.clone()));
            }
        });
        if written.is_empty() {
            return;
        }
        self.for_each_scalar(&mut |scalar| {
            let find = |link: &Link| written.iter().rfind(|(group, _)| Rc::ptr_eq(group, &link.group));
            if let Some((_, value)) = scalar.link.as_ref().and_then(find) {
                scalar.clone_from(value);
            }
        });
    }

    /// A copy whose scalars have no links.
    pub(in crate::kustomize) fn unlinked(&self) -> Self {
        let mut copy = self.clone();
        copy.for_each_scalar(&mut |scalar| scalar.link = None);
        copy
    }

    fn for_each_scalar(&mut self, act: &mut dyn FnMut(&mut Scalar)) {
        match self {
            Self::Scalar(scalar) => act(scalar),
            Self::List(items) => items.iter_mut().for_each(|item| item.for_each_scalar(act)),
            Self::Map(entries) => {
                let mut sorted: Vec<_> = entries.iter_mut().collect();
                sorted.sort_unstable_by(|a, b| a.0.cmp(&b.0));
                sorted.into_iter().for_each(|(_, value)| value.for_each_scalar(act));
            }
        }
    }
}
