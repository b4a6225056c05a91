//! The parts that all pages are made of: the frame, forms, tables, charts and errors.

pub(super) mod base_path;
pub(super) mod buckets;
pub(super) mod chart;
pub(super) mod error;
pub(super) mod filter;
pub(super) mod form;
pub(crate) mod frame;
pub(super) mod listing;
pub(super) mod markdown;
pub(crate) mod navigation;
pub(super) mod origin;
pub(super) mod prepare;
pub(super) mod prices;
pub(crate) mod range;
pub(super) mod recent;
pub(super) mod refusal;
pub(super) mod return_to;
pub(super) mod roles;
pub(super) mod row;
pub(super) mod status;
mod terms;
pub(crate) mod unit;
pub(super) mod upload;
pub(super) mod view;
