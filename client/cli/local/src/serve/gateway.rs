//! The gateway's settings: those of `gateway.toml`, and the flags of `candor serve`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::{Context as _, bail};
use candor_admin::files::ClientFile;
use candor_admin::service_list::{self, Service};
use candor_gateway::{CacheMode, RouteSettings, Settings};

use super::layout::{CLIENT_CONFIG, CLIENT_TOKEN, GATEWAY_CONFIG};

/// Tells `candor doctor` where the gateway should be.
pub(super) fn list_for_doctor(settings: &Settings) -> anyhow::Result<()> {
    let mut address = settings.listen;
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }

    let mut gateway = Service::new("gateway", "this machine");
    let scheme = if settings.tls.is_some() {
        "https"
    } else {
        "http"
    };
    if address.port() != 0 {
        gateway.url = Some(format!("{scheme}://{address}/readyz"));
    }

    let text = service_list::to_text(&[gateway])?;
    candor_storage::file::replace(Path::new(service_list::FILE), text)
        .with_context(|| format!("cannot write `{}`", service_list::FILE))
}

/// Returns the route of `--upstream`, if that is given.
pub(super) fn routes_for(
    upstream: Option<&str>,
    cache: CacheMode,
) -> anyhow::Result<Vec<RouteSettings>> {
    let Some(upstream) = upstream else {
        return Ok(Vec::new());
    };

    let mut settings = Settings::for_upstream(upstream, cache);
    settings.validate().map_err(anyhow::Error::msg)?;
    // Every release has stored these, so an upgrade has nothing to keep.
    for route in &mut settings.routes {
        route.store_content = Some(true);
    }
    Ok(settings.routes)
}

/// Reads the settings for a start or a reload. `routes` come before those of the file.
pub(super) fn read_settings(
    routes: &[RouteSettings],
    listen: Option<SocketAddr>,
) -> anyhow::Result<Settings> {
    let mut settings = read_file(Path::new(""))?;
    settings.routes.splice(..0, routes.iter().cloned());
    for route in routes {
        settings.share_sessions(&route.name);
    }
    settings.listen = listen.unwrap_or(settings.listen);
    settings
        .validate()
        .map_err(anyhow::Error::msg)
        .with_context(|| format!("`{GATEWAY_CONFIG}`"))?;

    // The directory keeps other users out, but loopback does not.
    if let Some(exposure) = settings.find_exposure() {
        bail!(
            "{exposure}, and every user of this machine could call it: add `[auth]` with \
             `callers = [\"owner\"]` to `{GATEWAY_CONFIG}`, and send the token in the file \
             `{CLIENT_TOKEN}` as the API key"
        );
    }

    settings.apply_upgrade().map_err(anyhow::Error::msg)?;
    Ok(settings)
}

/// Reads a directory's `gateway.toml`.
pub(super) fn read_file(directory: &Path) -> anyhow::Result<Settings> {
    let mut settings = Settings::read(&directory.join(GATEWAY_CONFIG))?;
    // A restored directory has no journal that could show its age.
    let client = ClientFile::read(&directory.join(CLIENT_CONFIG))?;
    settings.predates_defaults |= client.version.is_none();
    Ok(settings)
}

/// Applications are configured with the gateway's address, so it never falls back to another.
pub(super) fn check_address(address: SocketAddr) -> anyhow::Result<()> {
    TcpListener::bind(address)
        .with_context(|| format!("cannot listen on {address} (`--listen` sets another address)"))?;
    Ok(())
}
