//! The index: its bytes, its files under crashes and damage, and what a lying operator achieves.

mod crashes;
mod disk;
mod event_times;
mod expiry;
mod lies;
mod persons;
mod vectors;
