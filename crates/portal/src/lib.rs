//! The web portal: login pages, the administrators' console and the status page.
