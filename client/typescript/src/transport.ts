// Sends requests, and repeats those that may succeed later. All are safe to repeat: writes carry a key.

import { CandorError, ConnectionError, ProblemError } from "./errors.js";

export interface TransportOptions {
  /** The gateway's address, such as `http://127.0.0.1:7480`. Any host but loopback needs `https`. */
  url: string | URL;
  /** A Candor token. */
  token: string;
  /** The number of attempts after the first. The default is 5. */
  retries?: number;
  /** The timeout of one attempt. The default is 60,000. */
  timeoutMs?: number;
  /** Replaces the global `fetch`. */
  fetch?: typeof fetch;
}

export interface RequestOptions {
  /** Ends the call and its retries. A write may still take effect. */
  signal?: AbortSignal;
}

interface Request extends RequestOptions {
  query?: object;
  body?: object;
  idempotencyKey?: string;
}

const FIRST_DELAY_MS = 250;
const MAX_DELAY_MS = 30_000;

/** Statuses with which a proxy reports that the gateway is away or busy. */
const PROXY_STATUSES = [408, 429, 502, 503, 504];

/** A failed attempt, with the least pause before another one. It has none if a retry cannot help. */
interface Failure {
  error: CandorError;
  retryAfterMs?: number;
}

export class Transport {
  readonly #base: string;
  readonly #token: string;
  readonly #retries: number;
  readonly #timeoutMs: number;
  readonly #fetch: typeof fetch;

  constructor(options: TransportOptions) {
    const url = new URL(options.url);
    const isLoopback = /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname);
    if (url.protocol !== "https:" && !(url.protocol === "http:" && isLoopback)) {
      throw new TypeError(`invalid \`url\` ${url.origin}: expected https, or http on loopback`);
    }
    // Otherwise `fetch` would quote the token in its error.
    this.#token = options.token?.trim() ?? "";
    if (!/^[!-~]+$/.test(this.#token)) throw new TypeError("invalid `token`: expected a Candor token");
    // Programs often have the provider's `base_url` at hand, which ends with `/v1`.
    this.#base = `${url.origin}${url.pathname.replace(/(\/candor)?\/v1\/?$|\/$/, "")}/candor/v1`;
    this.#retries = options.retries ?? 5;
    this.#timeoutMs = options.timeoutMs ?? 60_000;
    this.#fetch = options.fetch ?? ((input, init) => fetch(input, init));
  }

  async json<Result>(path: string, request: Request): Promise<Result> {
    return JSON.parse(await this.text(path, request));
  }

  async text(path: string, request: Request): Promise<string> {
    const headers: Record<string, string> = { authorization: `Bearer ${this.#token}` };
    if (request.idempotencyKey !== undefined) headers["idempotency-key"] = request.idempotencyKey;
    if (request.body) headers["content-type"] = "application/json";
    const body = request.body && JSON.stringify(request.body, withoutLoss);
    // A redirect would take the records to another address.
    const init: RequestInit = { method: body ? "POST" : "GET", headers: new Headers(headers), body, redirect: "manual" };
    const url = this.#base + path + queryOf(request.query ?? {});
    for (let attempt = 0; ; attempt++) {
      const result = await this.#attempt(url, init, request.signal);
      if (typeof result === "string") return result;
      const { error, retryAfterMs } = result;
      if (retryAfterMs === undefined || retryAfterMs > MAX_DELAY_MS || !(attempt < this.#retries)) {
        error.idempotencyKey = request.idempotencyKey;
        throw error;
      }
      const backoffMs = Math.min(FIRST_DELAY_MS * 2 ** attempt, MAX_DELAY_MS);
      await sleep(Math.max(retryAfterMs, backoffMs * (0.5 + Math.random() / 2)), request.signal);
    }
  }

  async #attempt(url: string, init: RequestInit, own?: AbortSignal): Promise<string | Failure> {
    const timeout = AbortSignal.timeout(this.#timeoutMs);
    try {
      const response = await this.#fetch(url, { ...init, signal: own ? AbortSignal.any([own, timeout]) : timeout });
      const text = await response.text();
      const isJson = response.headers.get("content-type")?.startsWith("application/json");
      return response.ok && isJson ? text : failureOf(response, text);
    } catch (cause) {
      own?.throwIfAborted();
      return { error: new ConnectionError(`no response from ${this.#base}: ${cause}`, { cause }), retryAfterMs: 0 };
    }
  }
}

function failureOf(response: Response, text: string): Failure {
  const { status, headers } = response;
  const retryAfterMs = 1000 * (Number(headers.get("retry-after")) || 0);
  if (headers.get("content-type")?.startsWith("application/problem+json")) {
    const error = new ProblemError(JSON.parse(text));
    return status === 429 || status === 503 ? { error, retryAfterMs } : { error };
  }
  const error = new ConnectionError(`status ${status} did not come from Candor's JSON API: check \`url\``);
  return PROXY_STATUSES.includes(status) ? { error, retryAfterMs } : { error };
}

/** `JSON.stringify` would record these numbers as null, and fail on a `bigint`. */
function withoutLoss(name: string, value: unknown): unknown {
  if (typeof value === "number" && !Number.isFinite(value)) throw new TypeError(`\`${name}\` is ${value}`);
  return typeof value === "bigint" ? String(value) : value;
}

function queryOf(query: object): string {
  const parameters = new URLSearchParams();
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined) parameters.set(name, value instanceof Date ? value.toISOString() : String(value));
  }
  const text = parameters.toString();
  return text && `?${text}`;
}

function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const abort = () => {
      clearTimeout(timer);
      reject(signal?.reason);
    };
    const timer = setTimeout(() => {
      signal?.removeEventListener("abort", abort);
      resolve();
    }, ms);
    signal?.addEventListener("abort", abort, { once: true });
  });
}
