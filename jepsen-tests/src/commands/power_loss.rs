//! `candor-jepsen power-loss`: the arguments and the report.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use candor_jepsen::faults::power_loss::{self, Cut, Kind, Plan};
use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use super::Seed;

#[derive(Args)]
pub(crate) struct Arguments {
    /// The activity to interrupt.
    #[arg(long)]
    kind: Kind,
    /// Number of power cuts.
    #[arg(long, default_value_t = 50)]
    cuts: u32,
    #[command(flatten)]
    seed: Seed,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let plan = Plan {
        kind: arguments.kind,
        cuts: arguments.cuts,
        seed: arguments.seed.choose(),
        program: std::env::current_exe()?,
    };
    println!("{:?}: {} cuts, seed {}", plan.kind, plan.cuts, plan.seed);

    let mut totals = Totals::default();
    let started_at = Instant::now();
    let mut terminated = signal(SignalKind::terminate())?;
    let ended = tokio::select! {
        ended = power_loss::run(&plan, |cut| totals.add(cut)) => ended,
        _ = tokio::signal::ctrl_c() => Err(anyhow!("interrupted")),
        _ = terminated.recv() => Err(anyhow!("terminated")),
    };
    totals.print(started_at.elapsed());
    ended.with_context(|| format!("seed {}", plan.seed))
}

#[derive(Default)]
struct Totals {
    cuts: u64,
    stages: BTreeMap<&'static str, u64>,
    unseen: u64,
    after: Vec<Duration>,
    lost_any: u64,
    lost: [u64; 5],
    lost_in_activity: u64,
    controls: [u64; 3],
    copied_again: u64,
    states: [u64; 2],
    last: Option<power_loss::Checked>,
    longest: Duration,
}

impl Totals {
    fn add(&mut self, cut: &Cut) {
        self.cuts += 1;
        match cut.after {
            Some(after) => {
                self.after.push(after);
                *self.stages.entry(cut.stage).or_default() += 1;
            }
            None => self.unseen += 1,
        }

        let lost = &cut.lost;
        self.lost_any += u64::from(lost.any());
        self.lost_in_activity += u64::from(cut.lost_in_activity.any());
        let lost = [
            lost.files,
            lost.shorter,
            lost.changed,
            lost.back,
            lost.bytes,
        ];
        for (total, count) in self.lost.iter_mut().zip(lost) {
            *total += count;
        }

        let controls = &cut.controls;
        let controls = [controls.synced, controls.unsynced_lost, controls.tail_lost];
        for (total, count) in self.controls.iter_mut().zip(controls) {
            *total += u64::from(count);
        }

        self.copied_again += u64::from(cut.copies > 1);
        for (total, count) in self.states.iter_mut().zip(cut.states) {
            *total += count;
        }
        self.longest = self.longest.max(cut.took);
        self.last = Some(cut.checked);

        println!(
            "cut {:>2}, {:.1?}: {}, {:.1?} after the trigger; lost {:?}, in the activity's \
                 files {:?}; {:?}",
            self.cuts,
            cut.took,
            cut.stage,
            cut.after.unwrap_or_default(),
            cut.lost,
            cut.lost_in_activity,
            cut.checked
        );
    }

    fn print(&mut self, took: Duration) {
        let cuts = self.cuts;
        println!(
            "{cuts} cuts in {took:.0?}, the longest {:.1?}",
            self.longest
        );

        self.after.sort_unstable();
        let median = self.after.get(self.after.len() / 2);
        println!(
            "the activity was observed before {} of them, {:.1?} before the cut (median); \
                 not observed {}",
            cuts - self.unseen,
            median.copied().unwrap_or_default(),
            self.unseen
        );
        for (stage, count) in &self.stages {
            println!("  {count:>3} {stage}");
        }

        let [synced, unsynced, tail] = self.controls;
        println!(
            "control files: synced intact {synced} of {cuts}; unsynced lost or truncated \
                 {unsynced} of {cuts}; unsynced tails lost {tail} of {cuts}"
        );

        let [files, shorter, changed, back, bytes] = self.lost;
        println!(
            "node files: {} of {cuts} cuts lost data, {} in the activity's files; {files} \
                 files lost, {shorter} truncated, {changed} changes and {back} removals undone; \
                 {bytes} bytes",
            self.lost_any, self.lost_in_activity
        );

        let [loaded, rebuilt] = self.states;
        println!(
            "state stores at restart: {loaded} loaded, {rebuilt} rebuilt; disk copies repeated \
                 because the device was writing: {}",
            self.copied_again
        );
        if let Some(last) = self.last {
            println!(
                "at the end: {} requests acknowledged, all found; {} entries, {} \
                     checkpoints, identical ledgers of {} files",
                last.acknowledged, last.entries, last.checkpoints, last.files
            );
        }
    }
}
