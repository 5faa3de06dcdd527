//! Page sizes and page tokens of list methods (AIP-158).

use std::str::FromStr;

use crate::convert;
use crate::convert::status::{Field, Refusal};

pub(crate) const PAGE_DEFAULT: usize = 50;
pub(crate) const PAGE_MAX: usize = 500;

/// Reads `page_size` with the standard limits.
pub(crate) fn read_size(page_size: i32) -> Result<usize, Refusal> {
    convert::page_size(page_size, PAGE_DEFAULT, PAGE_MAX)
}

/// Reads `page_token`, which is empty for the first page.
pub(crate) fn read_token<T: FromStr>(text: &str) -> Result<Option<T>, Refusal> {
    if text.is_empty() {
        return Ok(None);
    }
    let should_be = "the next_page_token of an earlier response";
    let malformed = |_| Refusal::malformed(Field::Other("page_token"), should_be);
    text.parse().map(Some).map_err(malformed)
}

/// Takes one page of `items`, and returns it with the token for the next page. The token is built
/// from the page's last item, and is empty if no item follows.
pub(crate) fn take<T>(
    mut items: impl Iterator<Item = T>,
    size: usize,
    token: impl Fn(&T) -> String,
) -> (Vec<T>, String) {
    let page: Vec<T> = items.by_ref().take(size).collect();
    let is_last = page.len() < size || items.next().is_none();
    let next = page.last().filter(|_| !is_last).map(token);
    (page, next.unwrap_or_default())
}
