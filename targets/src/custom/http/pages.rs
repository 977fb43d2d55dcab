//! Follows the pages of a list. A list that cannot be read to its end is no result.

use std::collections::BTreeSet;

use serde_json::Value as Json;
use tribunal_results::operation::body_words::{find_failure, is_about_empty_list};
use tribunal_results::{Operation, Reason, template};

use super::config::RequestConfig;
use super::connection::HttpResponse;
use super::fill::{fill_pointer, is_from_response, plain_name};
use super::response::{HttpReply, ResponseMeaning, describe_error};
use super::sender::{RequestSender, RequestTemplate};
use super::variables::{ResponseVariables, select_value};
use crate::target::Failure;

const PAGES_MAX: usize = 10_000;
const BYTES_MAX: usize = 8 << 20;

impl RequestConfig {
    /// Status 206 counts as 200 unless the suite lists it. The caller must check the range.
    pub(super) fn effective_status(&self, status: u16) -> u16 {
        let mut lists = [&self.absent, &self.fail, &self.info].into_iter();
        let is_listed = self.ok.contains(&status) || lists.any(|list| list.mentions(status));
        if status == 206 && self.ok.contains(&200) && !is_listed {
            200
        } else {
            status
        }
    }

    /// The items of one page, at `pointer`. A page that reports an error has none, not zero.
    fn read_items(
        &self,
        operation: &Operation,
        reply: &HttpReply<'_>,
        body: &Json,
        pointer: &str,
    ) -> Result<Vec<Json>, String> {
        match self.read_listed_body(operation, reply)? {
            None => {}
            Some(ResponseMeaning::Absent) => return Ok(Vec::new()),
            Some(_) => return Err(format!("is an error: {}", reply.reason().text)),
        }
        let items = match select_value(body, pointer) {
            Some(Json::Array(items)) => items,
            // Go writes an empty list as null.
            Some(Json::Null) => Vec::new(),
            _ => return Err(format!("has no list at `value: \"{pointer}\"`")),
        };
        match find_failure(body, pointer)
            .filter(|error| items.is_empty() && !is_about_empty_list(error))
        {
            Some(error) => Err(describe_error(operation, error)),
            None => Ok(items),
        }
    }
}

impl RequestSender {
    /// Returns the items of the first page, which is given with its path, and of all later ones.
    pub(super) async fn read_list(
        &mut self,
        call: &RequestConfig,
        next: RequestTemplate<'_>,
        first_page: (String, HttpResponse),
    ) -> Result<Json, Reason> {
        let items = self.read_pages(call, next, first_page).await?;
        if !matches!(next.operation, Some(Operation::Members { .. })) {
            return Ok(items.into());
        }
        let (mut distinct, mut seen) = (items.clone(), BTreeSet::new());
        distinct.retain(|item| seen.insert(item.to_string()));
        if distinct.len() == items.len() {
            return Ok(items.into());
        }
        // An insertion may have shifted an item to the next page. Only an unchanged list, as at
        // the end of the run, proves a duplicate.
        let first = RequestTemplate {
            path: &call.path,
            ..next
        };
        let request = self.build_request(first, None).map_err(Failure::reason)?;
        let first_page = self.send_request(request).await.map_err(Failure::reason)?;
        let again = self.read_pages(call, next, first_page).await?;
        // The order may differ between reads, but an insertion adds an item.
        let is_still =
            again.len() == items.len() && again.iter().all(|item| seen.contains(&item.to_string()));
        Ok(if is_still { items } else { distinct }.into())
    }

    async fn read_pages(
        &mut self,
        call: &RequestConfig,
        next: RequestTemplate<'_>,
        (mut path, mut response): (String, HttpResponse),
    ) -> Result<Vec<Json>, Reason> {
        let bad_answer = |text: String| Reason::new("bad-answer", text);
        let operation = next.operation;
        let operation = operation.ok_or_else(|| bad_answer("a login has no pages".into()))?;
        let pointer = call.value.as_deref().unwrap_or_default();
        let pointer = &fill_pointer(pointer, operation).map_err(bad_answer)?;
        let (mut items, mut visited, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
        for number in 1..=PAGES_MAX {
            bytes += response.body.len();
            if bytes > BYTES_MAX {
                break;
            } else if !call.ok.contains(&call.effective_status(response.status)) {
                return Err(Reason::new(
                    format!("status-{}", response.status),
                    format!("at page {number}"),
                ));
            }
            response.confirm_body().map_err(Failure::reason)?;
            let page = ResponseVariables::new(&path, &response);
            let reply = HttpReply {
                status: call.effective_status(response.status),
                path: &path,
                headers: &response.headers,
                body: &response.body,
            };
            let found = call.read_items(operation, &reply, &page.body, pointer);
            let found = found.map_err(|error| bad_answer(format!("page {number} {error}")))?;
            let is_empty = found.is_empty();
            items.extend(found);
            if !has_next_page(&page, next.path, pointer, number == 1).map_err(bad_answer)? {
                if response.has_later_items() {
                    return Err(bad_answer(format!(
                        "`next` ends at page {number}, but Content-Range announces more items"
                    )));
                }
                return Ok(items);
            }
            let request = self
                .build_request(next, Some(&page))
                .map_err(Failure::reason)?;
            let next_path = request.uri().to_string();
            // Some interfaces mark the end by returning the cursor that they were given.
            if is_empty && next_path == path {
                return Ok(items);
            }
            visited.insert(path);
            if visited.contains(&next_path) {
                return Err(bad_answer(format!(
                    "page {number} leads back to an earlier page"
                )));
            }
            (path, response) = self.send_request(request).await.map_err(Failure::reason)?;
        }
        Err(bad_answer(format!(
            "the list has more than {PAGES_MAX} pages or {BYTES_MAX} bytes"
        )))
    }
}

fn has_next_page(
    page: &ResponseVariables<'_>,
    next: &str,
    pointer: &str,
    is_first: bool,
) -> Result<bool, String> {
    for name in template::variables(next)
        .map(plain_name)
        .filter(|name| is_from_response(name))
    {
        let value = page.find_value(name);
        // The last page may omit the field. But a misspelled name must not truncate the list.
        if is_first
            && value.is_none()
            && let Some(other) = find_continuation(page, name, pointer)
        {
            return Err(format!(
                "`next` uses {name}, which the page lacks, but it has `{other}`"
            ));
        }
        if !value.as_ref().is_some_and(is_set) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn is_set(value: &Json) -> bool {
    match value {
        Json::Object(fields) => fields.values().any(is_set),
        _ => !(value.is_null() || *value == "" || *value == false),
    }
}

/// The variable of a field or header that announces a further page. `missing` is the variable that the
/// suite names, and `pointer` selects the items, whose fields do not count.
pub(super) fn find_continuation(
    page: &ResponseVariables<'_>,
    missing: &str,
    pointer: &str,
) -> Option<String> {
    const ENDINGS: &str = "next nextpage pagetoken nextpageurl nextpageuri nexttoken nextlink nexturl nexturi \
        nextoffset nextkey marker cursor hasmore truncated lastevaluatedkey continue continuation continuationtoken";
    let last_word = |name: &str| {
        name.rsplit('.')
            .next()
            .unwrap_or_default()
            .to_lowercase()
            .replace(['-', '_'], "")
    };
    let is_usual = |name: &String| {
        let word = last_word(name);
        let has_ending = ENDINGS.split(' ').any(|ending| word.ends_with(ending));
        (has_ending && !word.contains("prev"))
            || word == "more"
// A last page has these fields, too, as in `links.self.href`.
|| (word == last_word(missing) && !["href", "url", "uri", "id", "page", "offset"].contains(&&*word))
    };
    let items = format!(
        "body{}",
        pointer
            .split("/*")
            .next()
            .unwrap_or_default()
            .replace('/', ".")
    );
    let mut pending = vec![("body".to_owned(), &page.body)];
    while let Some((name, value)) = pending.pop() {
        if name == items {
            continue;
        } else if (is_set(value) && is_usual(&name)) || value["rel"] == "next" {
            return Some(name);
        }
        let fields = value.as_object().into_iter().flatten();
        pending.extend(fields.map(|(key, field)| (format!("{name}.{key}"), field)));
        let links = value
            .as_array()
            .into_iter()
            .flatten()
            .enumerate()
            .filter(|(_, link)| link["rel"] == "next");
        pending.extend(links.map(|(at, link)| (format!("{name}.{at}"), link)));
    }
    let headers = page
        .headers
        .iter()
        .filter(|(name, value)| *name != "link" && !value.is_empty() && *value != "false");
    let found = headers
        .map(|(name, _)| format!("header.{name}"))
        .find(is_usual);
    found.or_else(|| page.find_value("header.Link").map(|_| "header.Link".into()))
}
