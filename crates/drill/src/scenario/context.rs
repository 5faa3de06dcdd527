//! The inputs and connections that all parts of a drill run share.

use std::path::PathBuf;
use std::time::Duration;

use client::Pool;
use domain::schedule::calendar::Timetable;
use domain::{CentreName, SessionId};
use input::file::InputFile;

use super::clock::Clock;
use super::connections::{Connections, pool};
use super::file::Drill;
use toolkit::args::Connection;
use toolkit::exit::{Failure, file_failure};
use toolkit::profile::Profile;

/// The inputs of a drill run, apart from the drill file.
#[derive(Debug, Clone)]
pub struct Setting {
    /// A profile with front-end, back-end and operator identities.
    pub profile: Profile,
    /// The folder that the drill's data paths are relative to.
    pub folder: PathBuf,
    /// The `tidemark` binary that replays exported logs.
    pub replayer: PathBuf,
    /// The folder for the signed bundle and its reports, if they are wanted.
    pub evidence: Option<PathBuf>,
}

/// The read-only part of a drill run.
pub(super) struct DrillContext {
    pub(super) drill: Drill,
    pub(super) setting: Setting,
    pub(super) connections: Connections,
    pub(super) clock: Clock,
    pub(super) timetable_toml: String,
    pub(super) timetable: Timetable,
}

impl DrillContext {
    /// Reads the drill's timetable and prepares the connections. Nothing is sent yet.
    pub(super) fn new(drill: Drill, setting: Setting) -> Result<Self, Failure> {
        let path = setting.folder.join(&drill.data.timetable);
        let timetable_toml = InputFile::Calendar
            .read_text(&path)
            .map_err(|error| file_failure("read", &path, &error))?;
        let timetable = Timetable::parse(&timetable_toml).map_err(|problems| {
            let listed: Vec<String> = problems.iter().map(ToString::to_string).collect();
            Failure::pre_check(format!("{}:\n  {}", path.display(), listed.join("\n  ")))
        })?;
        if let Some(zone) = &timetable.zone {
            toolkit::render::local_time::set_zone(zone.name());
        }
        let connections = Connections::from_profile(&setting.profile)?;
        Ok(Self {
            clock: Clock::new(connections.operator(None)?.to_vec()),
            drill,
            setting,
            connections,
            timetable_toml,
            timetable,
        })
    }

    /// The first operator's connection flags, with the default timeout.
    pub(super) fn connection(&self) -> Connection {
        Connection {
            profile: self.setting.profile.source().to_owned(),
            operator: None,
            node: None,
            timeout: Duration::from_secs(30),
        }
    }

    /// Returns the first operator's pool over all nodes.
    pub(super) fn operator(&self) -> Result<Pool, Failure> {
        Ok(pool(self.connections.operator(None)?))
    }

    /// Returns the front end's pool over the nodes of a centre.
    pub(super) fn front(&self, centre: &CentreName) -> Pool {
        pool(&self.connections.front(centre))
    }

    /// Returns the centre that serves a session, according to the drill's timetable.
    pub(super) fn centre_of(&self, session: &SessionId) -> Result<CentreName, Failure> {
        let mut sessions = self.timetable.sessions.iter();
        sessions
            .find(|planned| planned.id == *session && planned.role.is_none())
            .map(|planned| planned.centre.clone())
            .ok_or_else(|| {
                Failure::pre_check(format!(
                    "the drill's timetable has no session {session} that names its centre"
                ))
            })
    }
}
