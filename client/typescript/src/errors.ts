import type { Problem, ProblemCode } from "./types.js";
import type { Verdict } from "./verify.js";

/** The base class of this package's errors. */
export class CandorError extends Error {
  override name = "CandorError";
  /** The key of the write that failed. Pass it to a later attempt, which then adds nothing twice. */
  idempotencyKey?: string;
}

/** The gateway responded with a problem. */
export class ProblemError extends CandorError {
  override name = "ProblemError";
  readonly status: number;
  readonly code: ProblemCode;

  constructor(readonly problem: Problem) {
    super(`${problem.title}: ${problem.detail}`);
    this.status = problem.status;
    this.code = problem.code;
  }
}

/** No response of the gateway arrived. A write may have taken effect. */
export class ConnectionError extends CandorError {
  override name = "ConnectionError";
}

/** Evidence did not prove what was requested. Do not rely on the response. */
export class VerificationError extends CandorError {
  override name = "VerificationError";

  constructor(
    problem: string,
    readonly verdict: Verdict,
  ) {
    super(`the evidence is not accepted: ${problem}`);
  }
}
