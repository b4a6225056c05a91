export { Candor } from "./client.js";
export type { AddOptions, CandorOptions, ProvedRecord, WriteOptions } from "./client.js";
export { CandorError, ConnectionError, ProblemError, VerificationError } from "./errors.js";
export type * from "./fields.js";
export type { RequestOptions } from "./transport.js";
export type * from "./types.js";
export { verify } from "./verify.js";
export type { Expected, Outcome, ProvedEntry, Verdict } from "./verify.js";
