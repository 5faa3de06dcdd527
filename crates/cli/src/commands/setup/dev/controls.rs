//! The route table of the controls, and the parsing of a request into one of them.

use axum::extract::Query;
use axum::http::{StatusCode, Uri};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::description::FILES;
use super::ports::Loss;
use crate::commands::setup::demo::cluster::{PRIMARY, SECONDARY};
use crate::exit::Failure;

/// A request that needs the cluster, and so waits for the one before it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Control {
    State,
    Mail(String),
    Code(String),
    SpokenCode(String),
    Advance { seconds: u64 },
    BeginDrill,
    EndDrill,
    Switchover,
    Lose(&'static str, Loss),
    Return(&'static str),
    RestartLeader,
    DropNext(Option<&'static proto::Method>),
    Reset,
}

/// A parsed request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    Describe,
    /// Returns the file at this path in the folder.
    Download(&'static str),
    Queue(Control),
}

/// A refused or failed control.
#[derive(Debug)]
pub(super) struct ControlError {
    pub(super) status: StatusCode,
    pub(super) text: String,
}

impl ControlError {
    pub(super) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { status, text }
    }

    pub(super) fn invalid(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    pub(super) fn not_found(text: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, text)
    }

    /// The control does not apply now. Nothing was changed.
    pub(super) fn conflict(text: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, text)
    }
}

impl From<Failure> for ControlError {
    fn from(failure: Failure) -> Self {
        let text = format!("{}; POST /reset starts again", failure.what);
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, text)
    }
}

/// One control's place in the HTTP API.
pub struct Route {
    /// `GET` or `POST`.
    pub method: &'static str,
    /// At most one segment is a parameter, in braces.
    pub path: &'static str,
    /// Takes the parameter and the whole URI.
    parse: fn(&str, &Uri) -> Result<Action, ControlError>,
}

macro_rules! route {
    ($method:literal $path:literal => $action:expr) => {
        Route {
            method: $method,
            path: $path,
            parse: $action,
        }
    };
}

/// Every route of the controls.
pub const ROUTES: [Route; 15] = [
    route!("GET" "/" => |_, _| Ok(Action::Describe)),
    route!("GET" "/files/{name}" => |name, _| file(name)),
    route!("GET" "/state" => |_, uri| plain(uri, Control::State)),
    route!("GET" "/people/{id}/mail" => |id, uri| plain(uri, Control::Mail(id.to_owned()))),
    route!("POST" "/people/{id}/code" => |id, uri| plain(uri, Control::Code(id.to_owned()))),
    route!("POST" "/people/{id}/spoken-code" => |id, uri| plain(uri, Control::SpokenCode(id.to_owned()))),
    route!("POST" "/clock/advance" => |_, uri| advance(uri)),
    route!("POST" "/drill/begin" => |_, uri| plain(uri, Control::BeginDrill)),
    route!("POST" "/drill/end" => |_, uri| plain(uri, Control::EndDrill)),
    route!("POST" "/switchover" => |_, uri| plain(uri, Control::Switchover)),
    route!("POST" "/centres/{name}/lose" => |name, uri| lose(centre(name)?, uri)),
    route!("POST" "/centres/{name}/return" => |name, uri| plain(uri, Control::Return(centre(name)?))),
    route!("POST" "/leader/restart" => |_, uri| plain(uri, Control::RestartLeader)),
    route!("POST" "/responses/drop-next" => |_, uri| drop_next(uri)),
    route!("POST" "/reset" => |_, uri| plain(uri, Control::Reset)),
];

impl Route {
    /// Returns the parameter, which is empty if the route has none.
    fn matches<'a>(&self, path: &'a str) -> Option<&'a str> {
        let Some((before, rest)) = self.path.split_once('{') else {
            return (path == self.path).then_some("");
        };
        let (_, after) = rest.split_once('}')?;
        let parameter = path.strip_prefix(before)?.strip_suffix(after)?;
        (!parameter.is_empty() && !parameter.contains('/')).then_some(parameter)
    }
}

pub(super) fn parse(method: &str, uri: &Uri) -> Result<Action, ControlError> {
    let mut routes = ROUTES.iter();
    let found = routes.find_map(|route| Some((route, route.matches(uri.path())?)));
    let Some((route, parameter)) = found else {
        let all = ROUTES.map(|route| format!("{} {}", route.method, route.path));
        let text = format!("no such control; there are {}", all.join(", "));
        return Err(ControlError::not_found(text));
    };
    if method != route.method {
        let text = format!("{} takes {}", route.path, route.method);
        return Err(ControlError::new(StatusCode::METHOD_NOT_ALLOWED, text));
    }
    (route.parse)(&percent_decoded(parameter), uri)
}

/// Clients escape the `@` of a login name.
fn percent_decoded(segment: &str) -> String {
    let escaped = segment.replace('+', "%2B").replace('&', "%26");
    let uri = format!("/?value={escaped}").parse::<Uri>().ok();
    let pairs = uri.and_then(|uri| query::<Vec<(String, String)>>(&uri, "").ok());
    let pair = pairs.and_then(|mut pairs| pairs.pop());
    pair.map_or_else(|| segment.to_owned(), |(_, value)| value)
}

fn query<T: DeserializeOwned>(uri: &Uri, usage: &str) -> Result<T, ControlError> {
    let parsed = Query::try_from_uri(uri).map_err(|_| ControlError::invalid(usage));
    parsed.map(|Query(value)| value)
}

/// A parameter that was ignored would let a test pass for the wrong reason.
fn plain(uri: &Uri, control: Control) -> Result<Action, ControlError> {
    match uri.query() {
        None | Some("") => Ok(Action::Queue(control)),
        Some(_) => Err(ControlError::invalid("this control takes no parameters")),
    }
}

fn file(name: &str) -> Result<Action, ControlError> {
    let found = FILES.iter().find(|(known, _)| *known == name);
    let (_, path) = found.ok_or_else(|| {
        let names = FILES.map(|(name, _)| name).join(", ");
        ControlError::not_found(format!("no such file; there are {names}"))
    })?;
    Ok(Action::Download(path))
}

fn centre(name: &str) -> Result<&'static str, ControlError> {
    let found = [PRIMARY, SECONDARY].into_iter().find(|it| *it == name);
    found.ok_or_else(|| {
        ControlError::not_found(format!("the centres are {PRIMARY} and {SECONDARY}"))
    })
}

fn advance(uri: &Uri) -> Result<Action, ControlError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Parameters {
        seconds: std::num::NonZeroU64,
    }
    let usage = "add ?seconds=N, with a whole number above 0; the clock never goes back";
    let seconds = query::<Parameters>(uri, usage)?.seconds.get();
    Ok(Action::Queue(Control::Advance { seconds }))
}

fn lose(centre: &'static str, uri: &Uri) -> Result<Action, ControlError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Parameters {
        #[serde(default)]
        silent: bool,
    }
    let is_silent = query::<Parameters>(uri, "the only parameter is ?silent=true")?.silent;
    let loss = if is_silent { Loss::Silent } else { Loss::Reset };
    Ok(Action::Queue(Control::Lose(centre, loss)))
}

fn drop_next(uri: &Uri) -> Result<Action, ControlError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Parameters {
        method: Option<String>,
    }
    let Some(name) = query::<Parameters>(uri, "the only parameter is ?method=NAME")?.method else {
        return Ok(Action::Queue(Control::DropNext(None)));
    };
    let named = proto::METHODS.iter().copied().filter(|method| {
        let name = name.trim_start_matches('/');
        let before = method.path.strip_suffix(name);
        before.is_some_and(|before| before.ends_with(['/', '.']))
            && !method.service.starts_with("tidemark.operator.")
    });
    match named.collect::<Vec<_>>().as_slice() {
        [method] if method.writes => Ok(Action::Queue(Control::DropNext(Some(method)))),
        [_, _, ..] => Err(ControlError::invalid(format!(
            "several services have {name}; write SERVICE/{name}"
        ))),
        [] | [_] => Err(ControlError::invalid(format!(
            "front ends have no write named \"{name}\"; try VerifyFactor"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn post(uri: &str) -> Result<Action, u16> {
        parse("POST", &uri.parse().unwrap()).map_err(|error| error.status.as_u16())
    }

    #[test]
    fn dev_controls_refuse_what_they_would_otherwise_ignore() {
        for (uri, status) in [
            ("/clock/advance", 400),
            ("/clock/advance?seconds=0", 400),
            ("/clock/advance?seconds=-5", 400),
            ("/clock/advance?seconds=5&days=1", 400),
            ("/switchover?to=west", 400),
            ("/responses/drop-next?method=Factor", 400),
            ("/responses/drop-next?method=ListLandingOptions", 400),
            ("/responses/drop-next?method=SetTimetable", 400),
            ("/centres/east/lose?silent", 400),
            ("/centres/east/lose?silently=true", 400),
            ("/centres/east/return?silent=true", 400),
            ("/centres/north/lose", 404),
            ("/people//code", 404),
            ("/state", 405),
        ] {
            assert_eq!(post(uri), Err(status), "{uri}");
        }
        let person = Control::Code("a+b@dev.example".to_owned());
        let parsed = post("/people/a+b%40dev.example/code");
        assert_eq!(parsed, Ok(Action::Queue(person)));
    }
}
