//! Providers' messages, and the encodings in which they travel. The gateway decodes them while it
//! relays a call, and a transcript decodes them again from the stored contents. Unstable.

pub mod deltas;
pub mod events;
pub mod fields;
pub mod frames;
pub mod message;
pub mod multipart;
pub mod text_run;
