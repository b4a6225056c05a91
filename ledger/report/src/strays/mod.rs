//! Strays: the records that may belong to a report on a period, although its scope does not select
//! them. A scope matches exact names and five kinds of records, so one typing error would otherwise
//! take a decision out of every report.
//!
//! [`Labels`] compares one record with a scope. An [`EventCounter`] counts a period's records for a
//! report, and [`stray_causes`] finds the same records for the console, whatever the scope.

mod causes;
mod counter;
mod counts;
mod labels;

pub use causes::{LabelSum, StrayCause, stray_causes};
pub use counter::EventCounter;
pub use counts::{Count, EventCounts, EventTotals, Resolution, StrayGroup};
pub(crate) use labels::model_key;
pub use labels::{Labels, Reason};
