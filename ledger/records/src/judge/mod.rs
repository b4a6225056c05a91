//! Verdicts under a mandate, and what rests on them: findings, timelines and the counts of expiry.

pub mod expiry;
pub mod findings;
pub mod mandate;
pub mod settings;
pub mod strays;
pub mod summary;
pub mod timeline;
