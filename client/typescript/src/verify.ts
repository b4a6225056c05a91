// The verdict comes from the WebAssembly build of Candor's trusted core. This file only moves bytes.

import { decode } from "./base64.js";
import type { Json } from "./fields.js";

export type Outcome = "proved" | "tampered" | "policy not met" | "could not check";

/** What the file must be about. Without these, it may prove something that you did not ask for. */
export interface Expected {
  /** `decision:ID` or `model:NAME/VERSION`. */
  subject?: string;
  tenant?: string;
  /** The ledger's name, if the policy trusts several. */
  origin?: string;
  /** Whether the file must also prove that no record is missing. */
  complete?: boolean;
}

/** An entry of the ledger, as `ledger/FORMAT.md` specifies it. */
export interface ProvedEntry {
  seq: number;
  time: string;
  tenant: string;
  subject: string;
  actor: string;
  op: string;
  /** For a record: `kind`, and its permanent fields in `record`. */
  body: { kind?: string; record?: { [name: string]: Json }; content?: { [role: string]: Json } };
}

export interface Verdict {
  /** True only for the outcome `proved`. */
  proved: boolean;
  outcome: Outcome;
  /** The reasons for any other outcome. */
  problems: string[];
  /** The limits of the proof, such as that no witness has cosigned it. */
  caveats: string[];
  /** The subject's entries in an evidence file. Empty unless the file is proved, and for other kinds of file. */
  entries: ProvedEntry[];
}

interface Exports {
  memory: WebAssembly.Memory;
  reserve(input: number, length: number): number;
  check(): number;
  report(): number;
}

interface Report {
  outcome: Outcome;
  problem?: string;
  caveats?: string[];
  warnings?: string[];
  findings?: { text: string }[];
}

let compiled: Promise<WebAssembly.Module> | undefined;

/**
 * Verifies an evidence file, a proof of completeness or a report under a trust policy, without a network.
 * Get the policy from someone you trust, never from the sender of the file.
 */
export async function verify(
  file: string | Uint8Array,
  policy: string | Uint8Array,
  expected: Expected = {},
): Promise<Verdict> {
  // A copy, so that the entries are read from the bytes that were verified.
  const bytes = bytesOf(file);
  const { subject = "", tenant = "", origin = "", complete = false } = expected;
  const others = [policy, subject, tenant, origin, complete ? "yes" : "", String(Date.now())];
  const report = await run([bytes, ...others.map(bytesOf)]);
  const proved = report.outcome === "proved";
  const findings = (report.findings ?? []).map((finding) => finding.text);
  return {
    proved,
    outcome: report.outcome,
    problems: report.problem === undefined ? findings : [report.problem],
    caveats: [...(report.warnings ?? []), ...(report.caveats ?? [])],
    entries: proved ? entriesOf(bytes) : [],
  };
}

function bytesOf(input: string | Uint8Array): Uint8Array {
  if (typeof input === "string") return new TextEncoder().encode(input);
  if (ArrayBuffer.isView(input)) return new Uint8Array(input);
  throw new TypeError("expected the file's text or bytes, not a parsed object");
}

async function run(inputs: Uint8Array[]): Promise<Report> {
  // Programs that only record never load the module.
  compiled ??= import("./module.js").then(({ MODULE }) => WebAssembly.compile(decode(MODULE)));
  const instance = await WebAssembly.instantiate(await compiled);
  const { memory, reserve, check, report } = instance.exports as unknown as Exports;
  // Each call may grow the memory, which invalidates earlier views of it.
  inputs.forEach((bytes, input) => {
    const address = reserve(input, bytes.length) >>> 0;
    new Uint8Array(memory.buffer, address, bytes.length).set(bytes);
  });
  const length = check();
  const address = report() >>> 0;
  return JSON.parse(new TextDecoder().decode(new Uint8Array(memory.buffer, address, length)));
}

/** The module's own list is escaped for display, and cut short. */
function entriesOf(bytes: Uint8Array): ProvedEntry[] {
  let file: EvidenceFile & { evidence: EvidenceFile[] };
  try {
    file = JSON.parse(new TextDecoder().decode(bytes));
  } catch {
    return [];
  }
  const cases = file.format.startsWith("candor.evidence-set.") ? file.evidence : [file];
  return cases.flatMap(ownEntries);
}

interface EvidenceFile {
  format: string;
  subject: string;
  tenant: string;
  entries: { line: string }[];
}

function ownEntries(file: EvidenceFile): ProvedEntry[] {
  if (!file.format.startsWith("candor.evidence.")) return [];
  const entries = file.entries.map(({ line }): ProvedEntry => JSON.parse(line));
  return entries.filter((entry) => entry.subject === file.subject && entry.tenant === file.tenant);
}
