// The verdict comes from the WebAssembly module in MODULE. This script only moves bytes in and text
// out. It never parses HTML, so nothing in a file can become markup.

const OUTCOMES = {
  "proved": ["good", "Proved", "This question is fully answered under your trust policy. “Not covered” says what that leaves open."],
  "tampered": ["bad", "Tampered", "This file contradicts what was signed. Do not rely on it."],
  "policy not met": [
    "unknown",
    "Policy not met",
    "No tampering was found, but the file does not meet your trust policy, or is not what you asked for. Do not rely on it.",
  ],
  "could not check": ["unknown", "Could not check", "This is no proof of anything, good or bad."],
};
const VERDICTS = {
  "proved": ["good", "Proved"],
  "refuted": ["bad", "Refuted"],
  "not proved": ["unknown", "Not proved"],
  "stated": ["unknown", "Stated by the operator"],
  "not claimed": ["unknown", "Not claimed"],
};
// Above the module's own limits, which it reports. This one only keeps a huge file out of memory.
const FILE_BYTES_MAX = 300 * 1024 * 1024;

const byId = (id) => document.getElementById(id);
const capitalised = (text) => text.charAt(0).toUpperCase() + text.slice(1);
let compiled;
let newestCheck = 0;

function element(tag, className, ...children) {
  const node = document.createElement(tag);
  if (className) node.className = className;
  for (const child of children.flat()) node.append(child);
  return node;
}

const paragraph = (...children) => element("p", "", ...children);
const list = (items) => element("ul", "", items.map((item) => element("li", "", item)));
const section = (title, ...children) => element("section", "", element("h2", "", title), ...children);

async function verify(inputs) {
  compiled ??= WebAssembly.compile(Uint8Array.from(atob(MODULE), (char) => char.charCodeAt(0)));
  const { memory, reserve, check, report } = (await WebAssembly.instantiate(await compiled)).exports;
  // Each call may grow the memory, which invalidates earlier views of it.
  inputs.forEach((bytes, input) => {
    const address = reserve(input, bytes.length) >>> 0;
    new Uint8Array(memory.buffer, address, bytes.length).set(bytes);
  });
  const length = check();
  const address = report() >>> 0;
  return JSON.parse(new TextDecoder().decode(new Uint8Array(memory.buffer, address, length)));
}

async function readInputs(files) {
  const read = async (file) => new Uint8Array(await file.slice(0, FILE_BYTES_MAX).arrayBuffer());
  const values = ["subject", "tenant", "origin"].map((id) => byId(id).value.trim());
  const flag = (id) => (byId(id).checked ? "yes" : "");
  values.push(flag("complete"), String(Date.now()), flag("contents"), flag("issued"));
  const encoder = new TextEncoder();
  return [...(await Promise.all(files.map(read))), ...values.map((value) => encoder.encode(value))];
}

function showStatus(style, ...children) {
  byId("verdict").className = `verdict ${style}`;
  byId("verdict").replaceChildren(...children);
  byId("report").replaceChildren();
}

function judgement({ verdict, statement, reasons }) {
  const [style, word] = VERDICTS[verdict];
  const heading = paragraph(element("strong", style, `${word}:`), ` ${statement}`);
  return element("div", "judgement", heading, list(reasons));
}

function facts(report) {
  const rows = [
    ["About", report.subject],
    ["Tenant", report.tenant || "none: the ledger itself"],
    ["Ledger", report.origin],
    ["As of", `${report.size} entries`],
    ...(report.id ? [["Report ID", report.id]] : []),
  ];
  return element("dl", "", rows.flatMap(([term, value]) => [element("dt", "", term), element("dd", "", value)]));
}

function entries(report) {
  const shown = report.entries.flatMap(({ seq, line }) => [paragraph(`Entry ${seq}`), element("pre", "", line)]);
  if (report.entry_count > report.entries.length) {
    shown.push(paragraph(`Only the first ${report.entries.length} are shown here. All were checked.`));
  }
  const state = report.outcome === "proved" ? "verified" : "NOT verified";
  return element("details", "", element("summary", "", `Show the entries (${report.entry_count}, ${state})`), shown);
}

function unchecked(report) {
  const items = ["whether each record has the fields that its schema requires; candor-audit checks that"];
  if (report.timestamps > 0) {
    items.unshift(`the file's RFC 3161 time stamps (${report.timestamps}); candor-audit checks them`);
  }
  return items;
}

// A file can prove all its claims without claiming that no record is missing.
function tests(report) {
  const isUnclaimed = (test) => report.outcome === "proved" && test.verdict === "not proved";
  return report.tests.map((test) => judgement(isUnclaimed(test) ? { ...test, verdict: "not claimed" } : test));
}

const summaryLine = ([label, text]) => (label ? [element("strong", "", `${capitalised(label)}:`), ` ${text}`] : text);

function textBlock({ entry, label, lines, base64, proved }, issued) {
  const unproved = issued ? "stated" : "not proved";
  const [style, word] = VERDICTS[proved ? "proved" : unproved];
  const heading = paragraph(element("strong", style, `${word}:`), ` ${label}, entry ${entry}`);
  const words = element("blockquote", "", lines.join("\n"));
  words.dir = "auto";
  const block = element("div", `said ${style}`, heading, words);
  if (base64) {
    // The fixed media type and the name's ending keep browsers from running it.
    const link = element("a", "", "Save the file");
    link.href = `data:application/octet-stream;base64,${base64}`;
    link.download = `entry-${entry}.bin`;
    block.append(paragraph(link));
  }
  return block;
}

function texts(report) {
  return report.texts.flatMap((text, at) => {
    const startsCase = text.subject !== report.texts[at - 1]?.subject;
    const block = textBlock(text, report.issued);
    return startsCase ? [element("h3", "", text.subject), block] : [block];
  });
}

function showReport(report) {
  const [style, title, meaning] = OUTCOMES[report.outcome];
  const lines = report.problem ? [report.problem] : report.summary.map(summaryLine);
  if (report.timestamps > 0) lines.push("This page cannot check the file's time stamps, and has ignored them.");
  showStatus(style, element("h2", "", title), paragraph(meaning), ...lines.map((line) => paragraph(line)));
  if (report.problem) return;
  const findings = report.findings.map(({ text, code }) => element("span", "", `${text} `, element("code", "", `[${code}]`)));
  byId("report").replaceChildren(
    ...(findings.length ? [section("What is wrong", list(findings))] : []),
    ...(report.texts.length ? [section("What was said", texts(report))] : []),
    section("What the file claims", facts(report), report.claims.map(judgement), entries(report)),
    ...(report.not_proved.length ? [section("Not covered", list(report.not_proved))] : []),
    section("The three tests", tests(report)),
    section("Outside evidence", list(report.outside)),
    section("Signatures", report.checkpoints.map(judgement), paragraph("Your policy trusts these key sets:"), list(report.keysets)),
    section("Not checked on this page", list(unchecked(report))),
    section("Limits of this verdict", list(report.caveats)),
    ...(report.endings.length > 1 ? [section("How the cases ended", list(report.endings))] : []),
    ...(report.warnings.length ? [section("Warnings", list(report.warnings))] : []),
  );
}

async function update() {
  const current = ++newestCheck;
  const [evidence, policy] = ["evidence", "policy"].map((id) => byId(id).files[0]);
  if (!evidence || !policy) {
    const missing = [!evidence && "the evidence", !policy && "your trust policy"].filter(Boolean);
    return showStatus("", paragraph(`Waiting for ${missing.join(" and ")}.`));
  }
  // An earlier verdict must not stand beside new inputs.
  showStatus("", paragraph("Checking…"));
  let report;
  try {
    report = await verify(await readInputs([evidence, policy]));
  } catch (error) {
    report = { outcome: "could not check", problem: `The browser could not run the check: ${error}` };
  }
  if (current === newestCheck) showReport(report);
}

async function isPolicy(file) {
  const start = await file.slice(0, 4096).text().catch(() => "{");
  return !/^[{<]/.test(start.trimStart());
}

async function drop(files) {
  const kinds = await Promise.all(files.map(async (file) => ((await isPolicy(file)) ? "policy" : "evidence")));
  if (new Set(kinds).size < kinds.length) {
    newestCheck++;
    return showStatus("unknown", paragraph("Drop one evidence file and one trust policy, or choose them with the buttons."));
  }
  files.forEach((file, at) => {
    const transfer = new DataTransfer();
    transfer.items.add(file);
    byId(kinds[at]).files = transfer.files;
  });
  await update();
}

for (const type of ["dragover", "dragleave", "drop"]) {
  document.addEventListener(type, (event) => {
    if (!event.dataTransfer.types.includes("Files")) return;
    event.preventDefault();
    document.body.classList.toggle("dragging", type === "dragover");
    if (type === "drop") drop([...event.dataTransfer.files]);
  });
}
byId("inputs").addEventListener("input", update);
byId("inputs").addEventListener("submit", (event) => event.preventDefault());
update();
