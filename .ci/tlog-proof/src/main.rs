//! `other-verifier POLICY PROOF LEAF`: the steps of c2sp.org/tlog-proof, with none of Candor's code.

use std::error::Error;
use std::{env, fs};

use doubleentry::log::{InclusionProof, leaf_hash};
use doubleentry::transparency::{Policy, ProofBundle};

fn main() -> Result<(), Box<dyn Error>> {
    let [_, policy, proof, leaf] = &env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: other-verifier POLICY PROOF LEAF".into());
    };

    let policy = Policy::parse(&fs::read_to_string(policy)?)?;
    let proof = ProofBundle::parse(&fs::read(proof)?)?;
    let verdict = policy.verify(proof.checkpoint())?;
    let head = proof.checkpoint().checkpoint().head();
    let inclusion = InclusionProof {
        index: proof.index(),
        size: head.size,
        path: proof.path().to_vec(),
    };
    inclusion.verify(&leaf_hash(&fs::read(leaf)?), &head)?;

    let witnesses: Vec<_> = verdict.witnesses.iter().map(|(name, _)| name).collect();
    println!(
        "accepted: entry {}, witnessed by {witnesses:?}",
        proof.index()
    );
    Ok(())
}
