//! Tags of state machines and activities. They have a document of their own, so that starts and lists do not read them.

use serde_json::json;

use crate::arn::{ACTIVITY, Arn, MACHINE};
use crate::catalog::{ATTEMPTS_MAX, Change, Stored, Tag, key};
use crate::exception::Exception;
use crate::shape::Request;
use crate::wire::{answer, empty};
use crate::{Answer, Api};

/// The tags of one resource.
const TAGS_MAX: usize = 50;

impl Api {
    pub(crate) async fn tag_resource(&self, request: &Request) -> Answer {
        self.change_tags(request, |tags| merge(tags, request, request.text("resourceArn"))).await
    }

    pub(crate) async fn untag_resource(&self, request: &Request) -> Answer {
        let is_kept = |tag: &Tag| !request.list("tagKeys").iter().any(|key| *key == tag.key);
        self.change_tags(request, |tags| Ok(tags.into_iter().filter(is_kept).collect())).await
    }

    pub(crate) async fn list_tags(&self, request: &Request) -> Answer {
        answer(json!({"tags": self.tags(request).await?.value}))
    }

    async fn change_tags(&self, request: &Request, edit: impl Fn(Vec<Tag>) -> Result<Vec<Tag>, Exception>) -> Answer {
        for _ in 0..ATTEMPTS_MAX {
            let tags = self.tags(request).await?;
            let mut change = Change::after(&tags);
            change.put(tags.key, &edit(tags.value)?);
            if self.commit(change).await? {
                return empty();
            }
        }
        Err(Exception::contended())
    }

    /// The document is created and deleted together with its resource, so it also says whether the resource exists.
    async fn tags(&self, request: &Request) -> Result<Stored<Vec<Tag>>, Exception> {
        let arn = Arn::parse(request.text("resourceArn"), &[MACHINE, ACTIVITY])?.text;
        self.read(&key::tags(arn)).await?.ok_or_else(|| Exception::no_resource(arn))
    }
}

/// Adds the tags of a request to those of a resource. A key that is already there gets the new value.
pub fn merge(mut tags: Vec<Tag>, request: &Request, arn: &str) -> Result<Vec<Tag>, Exception> {
    for given in request.list("tags") {
        let [key, value] = ["key", "value"].map(|member| given[member].as_str().unwrap_or_default().to_owned());
        match tags.iter_mut().find(|tag| tag.key == key) {
            Some(tag) => tag.value = value,
            None => tags.push(Tag { key, value }),
        }
        if tags.len() > TAGS_MAX {
            let message = format!("A resource can have at most {TAGS_MAX} tags");
            return Err(Exception::client("TooManyTags", message).with("resourceName", arn));
        }
    }
    Ok(tags)
}
