//! The arguments of a client, as `candor._arguments.Arguments` holds them.

use std::path::PathBuf;

use candor_client::internal::{Given, Input};
use candor_client::{ConfigError, Error};
use pyo3::prelude::*;

#[derive(FromPyObject)]
pub(crate) struct Arguments {
    address: Option<String>,
    config: Option<PathBuf>,
    pub(crate) timeout: Option<f64>,
    token: Option<String>,
    token_file: Option<PathBuf>,
    policy: Option<String>,
    policy_file: Option<PathBuf>,
    tenant_key: Option<String>,
    tenant_key_file: Option<PathBuf>,
    tenant: Option<String>,
    ca_file: Option<PathBuf>,
    permanent_fields: Option<Vec<String>>,
}

impl Arguments {
    pub(crate) fn into_given(self) -> Result<Given, Error> {
        Ok(Given {
            config: self.config,
            address: self.address,
            tenant: self.tenant,
            token: one_of("token", self.token, self.token_file)?,
            policy: one_of("policy", self.policy, self.policy_file)?,
            tenant_key: one_of("tenant_key", self.tenant_key, self.tenant_key_file)?,
            ca_file: self.ca_file,
            permanent_fields: self.permanent_fields,
        })
    }
}

fn one_of(
    setting: &'static str,
    value: Option<String>,
    file: Option<PathBuf>,
) -> Result<Option<Input>, ConfigError> {
    match (value, file) {
        (Some(_), Some(_)) => Err(ConfigError::Setting {
            setting,
            problem: format!("and `{setting}_file` are mutually exclusive: pass one"),
        }),
        (Some(value), None) => Ok(Some(Input::value(value))),
        (None, file) => Ok(file.map(Input::File)),
    }
}
