//! The encodings in which providers' messages travel. The gateway reads them while it relays a
//! call, and a transcript reads them again from the stored contents.

pub mod events;
pub mod fields;
pub mod frames;
pub mod multipart;
