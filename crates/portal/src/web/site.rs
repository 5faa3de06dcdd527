//! The state that all requests share.

use super::assets::Assets;
use super::duplicates::DuplicateFilter;
use crate::config::Config;
use crate::proxy_log::ProxyLog;

/// A running portal's configuration and short-lived caches.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) config: Config,
    pub(crate) assets: Assets,
    pub(super) duplicates: DuplicateFilter,
    pub(super) proxy_log: ProxyLog,
}

impl Site {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            assets: Assets::new(config.brand.clone()),
            duplicates: DuplicateFilter::default(),
            proxy_log: ProxyLog::default(),
            config,
        }
    }
}
