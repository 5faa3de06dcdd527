//! The state that all requests share.

use super::assets::Assets;
use super::waiting::WaitingRoom;
use crate::config::Config;
use crate::proxy_log::ProxyLog;

/// A running portal's configuration and short-lived caches.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) config: Config,
    pub(crate) assets: Assets,
    pub(crate) room: WaitingRoom,
    pub(super) proxy_log: ProxyLog,
}

impl Site {
    pub(crate) fn new(config: Config, room: WaitingRoom) -> Self {
        Self {
            assets: Assets::new(config.brand.clone()),
            room,
            proxy_log: ProxyLog::default(),
            config,
        }
    }
}
