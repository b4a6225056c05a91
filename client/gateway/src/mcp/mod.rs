//! Records the tool calls of the Model Context Protocol (MCP), without changing any message.
//!
//! | module | purpose |
//! | --- | --- |
//! | `http`, `relay` | the transport of a gateway route: streamable HTTP |
//! | `oauth` | relays the discovery of a server's authorization server |
//! | `stdio`, `journals` | the transport of `candor mcp`: a child process |
//! | `session` | matches responses with requests, for both transports |
//! | `call` | journals one call and builds its record |
//! | `catalog` | digests the tool definitions that a server offered |
//! | `context` | what a transport knows about its messages |
//! | `link` | finds the run that a call belongs to |
//! | `message` | reads JSON-RPC |

mod call;
mod catalog;
mod context;
mod http;
mod journals;
mod link;
mod message;
mod oauth;
mod relay;
mod session;
mod stdio;

pub(crate) use http::McpRoutes;
pub use stdio::{StdioSettings, serve_stdio};
