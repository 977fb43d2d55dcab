//! Tries each operation once, without concurrency or faults.
//!
//! An operation that the server rejects, or a precondition that it ignores, is not supported. A
//! response that contradicts an earlier one is an error: the model would not fit this server.

use serde_json::Value as Json;
use tribunal_results::Reason;
use tribunal_results::operation::resource::ResourceOperation::{self, *};
use tribunal_results::operation::resource::ResourceSupport;

use super::layout::{ListLayout, ResourceLayout, find_id_fields, list_parts, text_at};
use super::requests::{ResourceExchange, ResourceSender};
use super::script::{ProbeScript, ResourceVersion};
use crate::target::Failure;

const UPDATE_METHODS: [&str; 2] = ["PUT", "PATCH"];
const NO_ETAG: &str = "GET returns no ETag";

enum ProbeError {
    Unsupported(String),
    Failed(Failure),
}

impl From<Failure> for ProbeError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<&str> for ProbeError {
    fn from(reason: &str) -> Self {
        Self::Unsupported(reason.into())
    }
}

fn unexpected_status(exchange: &ResourceExchange) -> String {
    let method = exchange.request.split(' ').next().unwrap_or_default();
    format!("{method} returned status {}", exchange.status)
}

struct ResourceProbe<'a> {
    script: ProbeScript<'a>,
    support: ResourceSupport,
}

pub(super) async fn probe_resource<'a>(
    sender: ResourceSender<'a>,
    name: &'a str,
) -> Result<(ResourceLayout, ResourceSupport), Failure> {
    let config = sender.config;
    let mut probe = ResourceProbe {
        script: ProbeScript::new(sender, name),
        support: ResourceSupport::default(),
    };
    probe.script.locate_resources().await?;
    probe.support.sample_id = probe.script.create_resource().await?.id;
    probe.support.operations = vec![config.creation(), Read];
    // The list comes early, while the probe's resources fit on its first page.
    for kind in [
        Update,
        List,
        UpdateIfMatch,
        Delete,
        DeleteIfMatch,
        ReadIfChanged,
        PutIfAbsent,
        RetryCreate,
    ] {
        probe.script.subject = vec![kind];
        let result = match kind {
            _ if config.except.contains(&kind) => continue,
            Update | UpdateIfMatch => probe.try_update(kind).await,
            Delete | DeleteIfMatch => probe.try_delete(kind).await,
            List => probe.try_list().await,
            ReadIfChanged => probe.try_conditional_read().await,
            PutIfAbsent if config.creation() == Put => probe.try_conditional_creation().await,
            RetryCreate if config.idempotency_key => probe.try_retry().await,
            _ => continue,
        };
        match result {
            Ok(()) => probe.support.operations.push(kind),
            Err(ProbeError::Unsupported(reason)) => probe.support.missing.push((kind, reason)),
            Err(ProbeError::Failed(failure)) => return Err(failure),
        }
    }
    probe.try_deleted_resource().await?;
    if let Some(kind) = config.require.iter().find(|kind| !probe.supports(**kind)) {
        let found = probe
            .support
            .missing
            .iter()
            .find(|(missing, _)| missing == kind);
        let reason = found.map_or("it does not apply to this resource", |(_, reason)| reason);
        let text = format!("the suite requires `{kind}`, but {reason}");
        return Err(Failure::Refused(Reason::new(
            ResourceOperation::PROBE,
            text,
        )));
    }
    // An update that also creates is a `put`.
    if probe.supports(Put) {
        probe.support.operations.retain(|kind| *kind != Update);
    }
    Ok((probe.script.layout, probe.support))
}

impl ResourceProbe<'_> {
    fn supports(&self, kind: ResourceOperation) -> bool {
        self.support.operations.contains(&kind)
    }

    /// Writes a new value, with the first method that the server accepts.
    async fn update_resource(
        &mut self,
        kind: ResourceOperation,
        version: &ResourceVersion,
    ) -> Result<ResourceVersion, ProbeError> {
        let is_known = self.supports(Update) || self.supports(UpdateIfMatch);
        let methods = match is_known || self.supports(Put) {
            true => vec![self.script.layout.update_method],
            false => UPDATE_METHODS.to_vec(),
        };
        let (script, mut rejections) = (&mut self.script, Vec::new());
        for method in methods {
            script.layout.update_method = method;
            let next = script.next_version(version);
            let written = script.send_valid_step(kind, &next).await?;
            if !written.is_success() {
                rejections.push(unexpected_status(&written));
                continue;
            }
            if !is_known {
                // The first value may also have been in a field that keeps it, such as a slug.
                script.locate_value(&next).await?;
            }
            let next = script.expect_value(&next).await?;
            script.layout.has_write_etags = written.etag == next.etag;
            return Ok(next);
        }
        Err(ProbeError::Unsupported(rejections.join(", and ")))
    }

    /// Creates a resource, and changes it if the server can. Returns an outdated version and the current one.
    async fn create_two_versions(
        &mut self,
    ) -> Result<(ResourceVersion, ResourceVersion), ProbeError> {
        let first = self.script.create_resource().await?;
        match [Update, UpdateIfMatch]
            .into_iter()
            .find(|kind| self.supports(*kind))
        {
            Some(kind) => Ok((first.clone(), self.update_resource(kind, &first).await?)),
            None => Ok((
                ResourceVersion {
                    etag: Some("\"0\"".into()),
                    ..first.clone()
                },
                first,
            )),
        }
    }

    /// A weak ETag may stay the same, and then says nothing about the value.
    fn expect_new_etag(
        &mut self,
        old: &ResourceVersion,
        new: &ResourceVersion,
    ) -> Result<(), ProbeError> {
        match new.etag.as_deref().ok_or(NO_ETAG)? {
            _ if old.etag != new.etag => Ok(()),
            etag if etag.starts_with("W/") => {
                Err("the weak ETag did not change with the value".into())
            }
            _ => {
                self.script.subject = vec![UpdateIfMatch, DeleteIfMatch, ReadIfChanged];
                Err(self
                    .script
                    .disagreement(
                        "the value has changed, but its strong ETag has not (RFC 9110, 8.8.1)",
                    )
                    .into())
            }
        }
    }

    /// Sends a write whose precondition is false.
    async fn expect_refusal(
        &mut self,
        kind: ResourceOperation,
        outdated: &ResourceVersion,
        current: &ResourceVersion,
    ) -> Result<(), ProbeError> {
        let next = self.script.next_version(outdated);
        let exchange = self.script.send_step(kind, &next).await?;
        match exchange.status {
            409 | 412 => Ok(self.script.expect_value(current).await.map(drop)?),
            _ if exchange.is_success() => Err("the server ignores the precondition".into()),
            _ => Err(ProbeError::Unsupported(unexpected_status(&exchange))),
        }
    }

    async fn expect_success(
        &mut self,
        kind: ResourceOperation,
        version: &ResourceVersion,
    ) -> Result<Json, ProbeError> {
        let exchange = self.script.send_valid_step(kind, version).await?;
        match exchange.is_success() {
            true => Ok(exchange.body),
            false => Err(ProbeError::Unsupported(unexpected_status(&exchange))),
        }
    }

    async fn try_update(&mut self, kind: ResourceOperation) -> Result<(), ProbeError> {
        let first = self.script.create_resource().await?;
        if kind == Update {
            return self.update_resource(kind, &first).await.map(drop);
        }
        first.etag.as_ref().ok_or(NO_ETAG)?;
        let second = self.update_resource(kind, &first).await?;
        self.expect_new_etag(&first, &second)?;
        self.expect_refusal(kind, &first, &second).await
    }

    async fn try_delete(&mut self, kind: ResourceOperation) -> Result<(), ProbeError> {
        let (outdated, current) = self.create_two_versions().await?;
        if kind == DeleteIfMatch {
            self.expect_new_etag(&outdated, &current)?;
            self.expect_refusal(kind, &outdated, &current).await?;
        }
        self.expect_success(kind, &current).await?;
        Ok(self.script.expect_absence(&current).await?)
    }

    async fn try_conditional_read(&mut self) -> Result<(), ProbeError> {
        let (outdated, current) = self.create_two_versions().await?;
        current.etag.as_ref().ok_or(NO_ETAG)?;
        if self.script.send_step(ReadIfChanged, &current).await?.status != 304 {
            return Err("the server ignores the precondition".into());
        }
        self.expect_new_etag(&outdated, &current)?;
        match self
            .script
            .send_step(ReadIfChanged, &outdated)
            .await?
            .status
        {
            304 => Err(self
                .script
                .disagreement("an outdated ETag counts as current")
                .into()),
            _ => Ok(()),
        }
    }

    async fn try_conditional_creation(&mut self) -> Result<(), ProbeError> {
        let new = self.script.unused_resource();
        self.expect_success(PutIfAbsent, &new).await?;
        self.script.expect_value(&new).await?;
        self.expect_refusal(PutIfAbsent, &new, &new).await
    }

    async fn try_retry(&mut self) -> Result<(), ProbeError> {
        let created = self.script.create_resource().await?;
        let repeated = self.script.send_valid_step(RetryCreate, &created).await?;
        match repeated.is_success()
            && repeated.created_id(&self.script.layout.id) == Some(created.id)
        {
            true => Ok(()),
            false => Err(self
                .script
                .disagreement("a repeated POST does not return the first resource")
                .into()),
        }
    }

    async fn try_list(&mut self) -> Result<(), ProbeError> {
        let (_, current) = self.create_two_versions().await?;
        let document = self.expect_success(List, &current).await?;
        let (layout, sample_id) = (&mut self.script.layout, &self.support.sample_id);
        let found = list_parts(&document)
            .into_iter()
            .find_map(|(pointer, part)| {
                let items = part.as_array()?;
                find_id_fields(items.first()?)
                    .into_iter()
                    .find_map(|field| {
                        let find = |id: &String| {
                            items
                                .iter()
                                .find(|item| text_at(item, &field).as_ref() == Some(id))
                        };
                        let value = layout.find_value_field(
                            find(sample_id).and(find(&current.id))?,
                            current.value,
                        );
                        Some(ListLayout {
                            items: pointer.clone(),
                            id: field,
                            value,
                        })
                    })
            });
        layout.list =
            found.ok_or("GET returned no JSON list with the ids of new resources; set `list`")?;
        Ok(())
    }

    /// Finds out what the other operations do with a resource that was deleted.
    async fn try_deleted_resource(&mut self) -> Result<(), Failure> {
        let Some(delete) = [Delete, DeleteIfMatch]
            .into_iter()
            .find(|kind| self.supports(*kind))
        else {
            return Ok(());
        };
        let deleted = self.script.create_resource().await?;
        self.script.send_valid_step(delete, &deleted).await?;
        for kind in [List, UpdateIfMatch, Update] {
            if !self.supports(kind) {
                continue;
            }
            let (is_put, script) = (self.supports(Put), &mut self.script);
            script.subject = vec![if kind == List { List } else { delete }];
            let next = script.next_version(&deleted);
            let exchange = script.send_step(kind, &next).await?;
            match (kind, exchange.to_result(&script.layout, kind, &next)) {
                (List, Ok(result)) if result["listed"] == true => {
                    return Err(script.disagreement("the list shows a deleted resource"));
                }
                (UpdateIfMatch, Ok(_)) => {
                    return Err(script
                        .disagreement("If-Match holds for a deleted resource (RFC 9110, 13.1.1)"));
                }
                (Update, Ok(_)) if is_put => drop(script.expect_value(&next).await?),
                (Update, result) if !is_put && (result.is_ok() || exchange.is_redirect()) => {
                    let is_upsert = script.send_step(Read, &next).await?.is_success();
                    self.support.operations.extend(is_upsert.then_some(Put));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
