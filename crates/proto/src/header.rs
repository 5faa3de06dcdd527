//! The names and values of tidemark's own gRPC headers.

/// The response header that warns that the other centre may not have the result yet
/// (replication.md, "Protection").
///
/// Its value is `degraded`, `async` (the policy does not wait for the secondary), [`UNCONFIRMED`],
/// [`SECONDARY_ONLY`] or [`UNPLANNED`]. If a response about a line's state lacks the header, it is protected. The
/// header is never set on responses about the node itself: its status, clock, login page options,
/// digests, signatures and logs.
pub const PROTECTION: &str = "tidemark-protection";
/// The header's value when this node answered from its own copy of the main line, because no leader
/// could confirm that the copy is current and protected.
pub const UNCONFIRMED: &str = "unconfirmed";
/// The header's value when a branch has removed access, and the main line has not recorded that.
pub const SECONDARY_ONLY: &str = "secondary-only";
/// Like [`SECONDARY_ONLY`], in a session that was opened without the primary.
pub const UNPLANNED: &str = "unplanned";
/// The request header that directs a call to a line.
pub const LINE: &str = "tidemark-line";
/// The value of [`LINE`] with which an operator removes access on the main line, even a paused one.
pub const MAIN: &str = "main";
/// The value of [`LINE`] with which an operator removes access on the open session's branch.
pub const BRANCH: &str = "branch";
/// The value of [`LINE`] with which a script directs a `CanaryService` call to a shadow drill.
pub const SHADOW: &str = "shadow";
/// The request header in which a client names the rules version that it knows. An update keeps the
/// stored fields of later versions. An update that replaces a record is refused without the header,
/// or with a version below 8.
pub const RULES: &str = "tidemark-rules";
/// A response header for operators, once for each safeguard that their change weakens. Its value is
/// a sentence for people. A dry run and a first approval have it too.
pub const LOWERS: &str = "tidemark-lowers";
