//! `candor ops init`: writes everything that a production deployment needs, one directory for each host.
//!
//! | path | contains |
//! | --- | --- |
//! | `operator/deployment.toml`, `files/` | the description, and the operator's own files |
//! | `plan.json` | the hosts and settings of the last run, and what it wrote |
//! | `offline/` | the CAs and the log keys |
//! | `operator/`, `tenant/`, `tenants/` | client configurations for people; the token file, the policy and the tenant keys |
//! | `applications/`, `monitoring/` | tokens to hand out |
//! | `hosts/HOST/ROLE/` | what one process needs |
//! | `retired/`, `proposed/` | files that a run replaced, and files that it could not update |

use std::path::PathBuf;

use anyhow::Context as _;
use candor_client::internal::CONFIG_VERSION;
use candor_services::Usage;
use candor_storage::file;

pub use self::change::{Change, ChartChanges, HostChanges};
use self::credentials::UPSTREAM_KEY;
use self::description::Description;
use self::edits::Edits;
pub use self::existing::ExistingLedger;
pub use self::plan::{Host, Plan, Platform, Role};
pub use self::ports::{Port, parse_port};
pub use self::render::CheckGateway;
use self::render::{FILES, Renderer};
pub use self::report::{Report, quoted};
pub use self::tokens::ListActiveTokens;
use self::tree::FileTree;
pub use self::tree::Step;

mod certificates;
mod change;
mod configs;
mod credentials;
mod description;
mod edits;
mod existing;
mod hosts;
mod kubernetes;
pub mod names;
mod overlay;
mod plan;
mod ports;
mod render;
mod report;
mod tokens;
mod toml_text;
mod tree;
mod upgrade;

/// The inputs of one run.
pub struct Options {
    /// The directory of the deployment.
    pub folder: PathBuf,
    /// Whether to issue all certificates again, for the same keys.
    pub renew: bool,
    pub rotate_ca: Option<Step>,
    pub rotate_tokens: Option<Step>,
    /// Whether the rotation also replaces the tokens that the cluster does not accept.
    pub replace_revoked: bool,
    pub list_active_tokens: ListActiveTokens,
    /// The file with the provider's API key, for the gateways.
    pub upstream_key_file: Option<PathBuf>,
    /// The ledger that the deployment continues, in place of a new one.
    pub existing: Option<ExistingLedger>,
    pub change: Change,
    pub check_gateway: CheckGateway,
}

/// The deployment as the last run left it, as its description has it, and with this run's flags.
struct Plans {
    before: Option<Plan>,
    described: Option<Plan>,
    plan: Plan,
    description: Description,
}

impl Options {
    fn plans(&self) -> anyhow::Result<Plans> {
        let before = Plan::read(&self.folder)?;
        let description = Description::read(&self.folder)?;
        let described = description
            .exists()
            .then(|| description.to_plan(before.as_ref()));
        let described = described
            .transpose()
            .with_context(|| self.invalid_description())?;

        let start = described.as_ref().or(before.as_ref());
        let mut plan = match &self.existing {
            // Only the ledger knows the ID of its node.
            Some(ledger) if before.is_none() => ledger.plan(&self.change, None)?,
            Some(ledger) => ledger.plan(&self.change, start)?,
            None => self.change.apply(start)?,
        };
        if before.is_none() && self.existing.is_none() {
            plan.joining.clear();
            plan.leaving.clear();
        }

        check_step("--rotate-ca", plan.written.ca_rotation, self.rotate_ca)?;
        check_step(
            "--rotate-tokens",
            plan.written.token_rotation,
            self.rotate_tokens,
        )?;
        Ok(Plans {
            before,
            described,
            plan,
            description,
        })
    }

    /// Asks the cluster which tokens it accepts, if this run could otherwise undo a revocation.
    fn active_token_ids(&self, tree: &FileTree<'_>) -> anyhow::Result<Option<Vec<String>>> {
        let creates_access = match (tree.written.token_rotation, self.rotate_tokens) {
            (_, Some(Step::Start)) => true,
            // A token may have been revoked since the start.
            (Some(Step::Start), Some(Step::Switch)) => !tree.written.replaces_revoked,
            _ => false,
        };
        if self.replace_revoked || !creates_access {
            return Ok(None);
        }

        let ids = (self.list_active_tokens)(&tree.path(configs::OPERATOR_CLIENT));
        ids.map(Some).context(
            "cannot ask the cluster which tokens are revoked (to replace those too, which gives \
             their holders access again, pass `--replace-revoked`)",
        )
    }

    fn invalid_description(&self) -> String {
        format!(
            "cannot use `{}`",
            self.folder.join(description::FILE).display()
        )
    }

    fn renderer<'a>(
        &self,
        plan: &'a Plan,
        description: &'a Description,
        has_upstream_key: bool,
    ) -> Renderer<'a> {
        Renderer {
            plan,
            description,
            has_upstream_key,
            check_gateway: self.check_gateway,
        }
    }
}

/// Refuses a step of a rotation unless it follows or repeats the last one.
fn check_step(flag: &str, last: Option<Step>, step: Option<Step>) -> Result<(), Usage> {
    let expected = match (last, step) {
        (None, Some(Step::Switch | Step::Finish)) | (Some(Step::Finish), Some(Step::Switch)) => {
            "start"
        }
        (Some(Step::Start), Some(Step::Finish)) => "switch",
        (Some(Step::Switch), Some(Step::Start)) => "finish",
        _ => return Ok(()),
    };
    Err(Usage(format!("the next step is `{flag} {expected}`")))
}

/// Returns the step to take. A repeated `finish` must not touch what awaits the next rotation.
fn due_step(last: Option<Step>, step: Option<Step>) -> Option<Step> {
    step.filter(|step| *step != Step::Finish || last != Some(Step::Finish))
}

/// Creates or updates a deployment, and passes the result to `on_report`.
///
/// The run is finished only once `on_report` succeeds. Until then, the next run reports the same
/// changes again, so that the operator cannot miss a step.
pub fn run<T>(
    options: &Options,
    on_report: impl FnOnce(&Report<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let folder = &options.folder;
    // A first run with invalid arguments creates nothing.
    if Plan::read(folder)?.is_none() {
        options.plans()?;
    }

    let cannot_write = || format!("cannot write to `{}`", folder.display());
    file::create_private_directory(folder).with_context(cannot_write)?;
    let _lock = file::lock(&folder.join(".lock"))
        .with_context(cannot_write)?
        .context("another `candor ops init` is running there")?;

    let mut plans = options.plans()?;
    let mut tree = FileTree::open(folder, std::mem::take(&mut plans.plan.written))?;
    if let Some(ledger) = &options.existing {
        ledger.copy_files(&mut tree)?;
    }
    let policy = configs::read_policy(&tree, &plans.plan)?;
    let active_ids = options.active_token_ids(&tree)?;
    prepare(options, &mut tree, &mut plans)?;

    // From here on, a run without arguments finishes an interrupted one.
    let plan = &mut plans.plan;
    plan.save(&tree)?;
    let renderer = options.renderer(plan, &plans.description, tree.has(UPSTREAM_KEY)?);
    let write_result = write_deployment(
        options,
        &mut tree,
        &renderer,
        policy.as_deref(),
        active_ids.as_deref(),
    );
    plan.save(&tree)?;
    write_result?;

    let previous_bucket = plans.before.and_then(|before| before.backup_to);
    let report = Report {
        plan,
        tree: &tree,
        existing: options.existing.as_ref(),
        has_policy: policy.is_some(),
        new_bucket: plan
            .backup_to
            .as_deref()
            .filter(|bucket| Some(*bucket) != previous_bucket.as_deref()),
    };
    let reported = on_report(&report)?;

    plan.joining.clear();
    plan.leaving.clear();
    plan.save(&tree)?;
    tree.finish()?;
    Ok(reported)
}

/// Checks that the run can succeed, brings the description up to date, and retires what has left.
fn prepare(options: &Options, tree: &mut FileTree<'_>, plans: &mut Plans) -> anyhow::Result<()> {
    let Plans {
        before,
        described,
        plan,
        description,
    } = plans;
    let replaced = &options.change.hosts.replace;

    // 1. Work out the new description.
    let mut edits = Edits::default();
    let mut retired = Vec::new();
    if let Some(before) = before {
        let unedited = description.clone();
        let last = options.renderer(before, &unedited, tree.has(UPSTREAM_KEY)?);
        edits = Edits::find(tree, &last, description)?;
        if before.version < CONFIG_VERSION {
            let edited = description.clone();
            let last = options.renderer(before, &edited, tree.has(UPSTREAM_KEY)?);
            let notes = upgrade::keep_gateway_choices(tree, &last, description)?;
            tree.notes.extend(notes);
        }
        retired = options.change.directories_to_retire(before, plan);
    }
    for (old, new) in replaced.iter().filter(|(old, new)| old != new) {
        tree.warnings
            .extend(edits::hand_over_settings(description, old, new));
    }
    description.record(described.as_ref(), plan)?;
    plan.version = CONFIG_VERSION;

    // 2. Try it.
    let upstream_key = options.upstream_key_file.as_deref();
    let has_upstream_key = upstream_key.is_some() || tree.has(UPSTREAM_KEY)?;
    let renderer = options.renderer(plan, description, has_upstream_key);
    renderer
        .check_all(tree)
        .with_context(|| options.invalid_description())?;
    credentials::create_keys(tree, plan, upstream_key)?;
    // That step brings its own CA, which the one before has tried.
    if options.rotate_ca != Some(Step::Switch) {
        certificates::try_ca(tree, plan, options.renew, &retired)?;
    }

    // 3. Store it. An edited file is released only once its edits are safe.
    edits.store_files(tree)?;
    description.save(tree)?;
    edits.release_files(tree, &retired)?;
    if let Some(before) = before {
        edits::hand_over_files(tree, before, plan, replaced)?;
        let overridden = renderer.overridden_changes(tree, before)?;
        tree.warnings.extend(overridden);
    }
    let unused = renderer.unused_settings(tree)?;
    tree.warnings.extend(unused);
    if tree.has(FILES)? {
        tree.written.originals.insert(FILES.to_owned());
    }

    tokens::remember_grants(tree)?;
    for directory in retired {
        edits::warn_of_retired_edits(tree, &directory)?;
        tokens::retire(tree, &directory)?;
    }
    Ok(())
}

fn write_deployment(
    options: &Options,
    tree: &mut FileTree<'_>,
    renderer: &Renderer<'_>,
    policy: Option<&str>,
    active_token_ids: Option<&[String]>,
) -> anyhow::Result<()> {
    let plan = renderer.plan;
    tokens::issue(tree, plan)?;
    if let Some(step) = due_step(tree.written.token_rotation, options.rotate_tokens) {
        tokens::rotate(tree, step, active_token_ids)?;
    }

    if let Some(step) = due_step(tree.written.ca_rotation, options.rotate_ca) {
        certificates::rotate(tree, plan, step)?;
    }
    let renew = options.renew || options.rotate_ca == Some(Step::Switch);
    certificates::issue(tree, plan, renew)?;
    // While this directory is offline, a run would give every host new keys and tokens.
    tree.written.originals.insert("hosts".to_owned());

    let services = configs::services(plan, renderer.has_trail());
    configs::write_for_people(tree, plan, policy, &services)?;
    match plan.platform {
        Platform::Kubernetes => kubernetes::write(tree, renderer, policy)?,
        Platform::Compose | Platform::Systemd => hosts::write(tree, renderer, policy)?,
    }

    // These were derived from something that the description no longer has.
    let is_stale = |name: &&String| name.starts_with("hosts/") && !tree.derived.contains(*name);
    let stale: Vec<_> = tree
        .written
        .digests
        .keys()
        .filter(is_stale)
        .cloned()
        .collect();
    for name in stale {
        edits::warn_of_retired_edits(tree, &name)?;
        tree.retire(&name)?;
    }
    Ok(())
}
