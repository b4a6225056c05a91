//! The cases from which a verb starts: those of an ID, those of a person, or one late record.

use std::collections::BTreeSet;

use candor_ledger::entry::{Body, Subject, tenant};
use candor_ledger::ids::Seq;
use candor_ledger::internal::name_problem;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_records::case::lineage::{Follow, Lineage};
use candor_records::record::schema::{CaptureMethod, RecordKind, field};

use super::id::CaseSet;
use super::links::branches::Branches;
use super::policy::{Link, Rule, Verb};
use super::survey::{Root, Survey};
use super::{Listed, records_of, seqs_of};
use crate::client::Client;
use crate::error::Error;
use crate::record::conceal::normalize_subject;
use crate::record::person::Coverage;
use crate::response::recorded::Recorded;
use crate::response::trail::AuditTrail;

/// Where a traversal begins.
pub(crate) struct Start {
    pub(super) verb: Verb,
    pub(super) seeds: Vec<Seed>,
    pub(super) listed: Vec<Listed>,
    pub(super) survey: Survey,
    /// Empty unless it starts from an ID.
    pub(crate) set: CaseSet,
    pub(super) person: Option<Person>,
}

pub(super) struct Seed {
    pub(super) subject: Subject,
    pub(super) link: Link,
    /// The lifecycle, if the caller has read it.
    pub(super) trail: Option<AuditTrail>,
    /// The records, if they are not simply those that the survey leaves.
    pub(super) part: Option<BTreeSet<Seq>>,
}

pub(super) struct Person {
    /// The pseudonyms under every key and spelling.
    pub(super) names: Vec<String>,
    /// The entries that have any of them.
    pub(super) found: Vec<Recorded>,
    /// See [`Coverage::of_other_spellings`].
    pub(super) other_names: Vec<String>,
    /// See [`Coverage::spellings`].
    pub(super) spellings: Vec<String>,
}

impl Start {
    /// Starts from what somebody has typed.
    ///
    /// # Errors
    /// [`Error::SeveralCases`] if the verb refuses one of the ID's links.
    #[compiled_once]
    pub(crate) async fn id(client: &Client, verb: Verb, typed: &Subject) -> Result<Self, Error> {
        let set = client.cases_of(typed).await?;
        set.check(verb)?;

        let mut start = Self::new(verb);
        for member in set.reached() {
            match verb.rule(member.route) {
                Rule::Follow => start.seeds.push(Seed::new(member.subject(), member.route)),
                Rule::List | Rule::Wait => start.listed.push(Listed {
                    subject: member.subject(),
                    link: member.route,
                    seq: None,
                }),
                Rule::Refuse | Rule::Ignore => {}
            }
        }
        if start.seeds.is_empty() {
            let spelled = spellings(typed).into_iter();
            start.seeds = spelled
                .map(|subject| Seed::new(subject, Link::Own))
                .collect();
        }

        if verb.rule(Link::Fork) == Rule::List {
            start.survey = survey_parts(client, &start, &set).await?;
        } else if verb.heeds(&[Link::Branch]) {
            let cases = start.subjects().into_iter().collect();
            start.survey = Survey::new(client, cases, Root::WholeCase, Follow::Line).await?;
        }
        Ok(Self { set, ..start })
    }

    /// Starts from the records that name a person.
    #[compiled_once]
    pub(crate) async fn person(
        client: &Client,
        verb: Verb,
        coverage: &Coverage,
    ) -> Result<Self, Error> {
        let names = coverage.names();
        let found = client.find_pseudonyms(&names).await?;
        let cases = cases_of(&found);
        let follow = if verb.follows(Link::GuessedTurn) {
            Follow::Line
        } else {
            Follow::Stated
        };

        let seeds = cases
            .iter()
            .map(|case| Seed::new(case.clone(), Link::Person));
        Ok(Self {
            seeds: seeds.collect(),
            survey: Survey::new(client, cases, Root::Person(&names), follow).await?,
            person: Some(Person {
                names,
                found,
                other_names: coverage.of_other_spellings.clone(),
                spellings: coverage.spellings.clone(),
            }),
            ..Self::new(verb)
        })
    }

    /// Starts from cases that the caller has read already.
    pub(crate) fn cases(verb: Verb, trails: &[&AuditTrail]) -> Self {
        let seed = |trail: &&AuditTrail| Seed {
            trail: Some((*trail).clone()),
            ..Seed::new(trail.subject.clone(), Link::Own)
        };
        Self {
            seeds: trails.iter().map(seed).collect(),
            ..Self::new(verb)
        }
    }

    /// Starts from a record that reached the ledger after an erasure was requested.
    pub(crate) fn late_record(verb: Verb, trail: AuditTrail, seq: Seq, requested: Micros) -> Self {
        let mut records = records_of(&trail);
        let Some(late) = records.iter().find(|record| record.entry.seq == seq) else {
            return Self::new(verb);
        };

        // A link or a parent span arrives after the records that it is about.
        let is_link = late.is_a(RecordKind::PersonLink)
            || (late.get(field::CAPTURE) == Some(CaptureMethod::Telemetry)
                && late.has(field::PERSON));
        let names = tenant::persons(late.entry);
        let division = Root::Person(&names).divide(&records, &BTreeSet::new(), Follow::Line);
        let own = seqs_of(&division.own);
        records.retain(|record| {
            let is_earlier = record.occurred() <= requested
                || (record.entry.seq < seq && !record.has(field::PERSON));
            let is_linked = is_link && is_earlier && own.contains(&record.entry.seq);
            record.entry.seq == seq || is_linked
        });

        let seed = Seed {
            part: Some(seqs_of(&records)),
            subject: trail.subject.clone(),
            link: Link::Own,
            trail: Some(trail),
        };
        Self {
            seeds: vec![seed],
            ..Self::new(verb)
        }
    }

    fn new(verb: Verb) -> Self {
        Self {
            verb,
            seeds: Vec::new(),
            listed: Vec::new(),
            survey: Survey::default(),
            set: CaseSet::default(),
            person: None,
        }
    }

    pub(crate) fn subjects(&self) -> Vec<Subject> {
        self.seeds.iter().map(|seed| seed.subject.clone()).collect()
    }

    /// Returns the starting cases, except those of which only a part is meant.
    pub(crate) fn undivided(&self) -> Vec<Subject> {
        let mut subjects = self.subjects();
        subjects.retain(|case| !self.survey.divided.contains(case));
        subjects
    }

    /// Whether the ID is that of each starting case, so that all of those is meant, and nothing else.
    pub(crate) fn is_exact(&self) -> bool {
        self.person.is_none() && self.seeds.iter().all(Seed::is_whole)
    }

    /// Returns the entries that name the person, if it starts from one.
    pub(crate) fn found_person(&self) -> &[Recorded] {
        self.person.as_ref().map_or(&[], |person| &person.found)
    }

    /// Returns the most branches that one of the whole cases has.
    pub(crate) async fn branch_count(&self, client: &Client) -> Result<usize, Error> {
        let mut count = 0;
        for seed in self.seeds.iter().filter(|seed| seed.is_whole()) {
            let trail = client.trail_or_empty(&seed.subject).await?;
            let records = records_of(&trail);
            let forks = Box::pin(Branches::find(client, &records)).await?.forks;
            count = count.max(Lineage::new(&records, &forks).branch_count());
        }
        Ok(count)
    }
}

impl Seed {
    fn new(subject: Subject, link: Link) -> Self {
        Self {
            subject,
            link,
            trail: None,
            part: None,
        }
    }

    fn is_whole(&self) -> bool {
        matches!(self.link, Link::Own | Link::Span)
    }
}

/// Finds the ID's part of the cases that it shares with other conversations or spans.
async fn survey_parts(client: &Client, start: &Start, set: &CaseSet) -> Result<Survey, Error> {
    let seeds = start.seeds.iter();
    let chats = seeds.filter(|seed| !seed.is_whole() && seed.link != Link::SharedSpan);
    let chats = chats.map(|seed| seed.subject.clone()).collect();
    let mut survey = Survey::new(client, chats, Root::Calls(set), Follow::Line).await?;

    for member in set.members() {
        if let Some(part) = &member.part {
            survey.spare_except(&client.trail_or_empty(&member.subject()).await?, part);
        }
    }
    Ok(survey)
}

pub(crate) fn cases_of(entries: &[Recorded]) -> BTreeSet<Subject> {
    let records = entries
        .iter()
        .filter(|item| matches!(item.entry.body, Body::RecordAdd(_)));
    records.map(|item| item.entry.subject.clone()).collect()
}

/// Returns the subject as it is stored today and, if that differs, as earlier releases stored it.
fn spellings(subject: &Subject) -> Vec<Subject> {
    let spelled = normalize_subject(subject);
    let is_valid = matches!(subject, Subject::Decision(id) if name_problem(id).is_none());
    if is_valid && *subject != spelled {
        vec![spelled, subject.clone()]
    } else {
        vec![spelled]
    }
}
