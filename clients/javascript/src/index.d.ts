// What a service needs to work with Quorate: sagas, idempotency keys, locks and sessions.
// It needs Node.js 26 or newer, and no other package.

/// <reference types="node" />

/** A number with exact digits. `JSON.stringify` writes it as a string, and `stringify` as a number. */
export class Decimal {
  constructor(text: string);
  readonly text: string;
  toString(): string;
  toJSON(): string;
}

/** An integer beyond `Number.MAX_SAFE_INTEGER` is a `bigint`. Another number that `number` would round is a `Decimal`. */
export type Json = null | boolean | number | bigint | Decimal | string | Json[] | { [key: string]: Json };

/** Like `JSON.parse`, but it rounds no number. */
export function parse(text: string): Json;
/** Like `JSON.stringify`, but it writes `bigint` and `Decimal` as numbers. It refuses NaN and infinity. */
export function stringify(value: unknown): string;

/** The cluster has refused a request, or does not respond. */
export class QuorateError extends Error {
  constructor(status: number, detail: string, code?: string, mayBeDone?: boolean);
  /** The HTTP status, or 0 if there was no response. */
  status: number;
  /** The kind of the error, such as `definition_not_found`. It is empty if the response has none. */
  code: string;
  /** Whether the request may have taken effect all the same. */
  mayBeDone: boolean;
  /** After a failed start, the id with which it can be repeated. */
  sagaId?: string;
}

/** The lease of a lock has expired. Another client may hold it. */
export class LockLost extends Error {}

export interface Options {
  user?: string;
  password?: string;
  /** Instead of a user and a password. The client cannot replace it when it expires. */
  token?: string;
  /** The file with the authorities that verify the nodes. By default, those of Node.js. */
  cacert?: string;
  /** The file with a client certificate. */
  cert?: string;
  /** The file with its private key, unless that is in the same file. */
  key?: string;
  /** How long a node may take to respond; 5000 by default. */
  timeoutMs?: number;
  /** For how long new attempts of a request begin; 15000 by default. */
  retryForMs?: number;
}

export type Status = "running" | "compensating" | "completed" | "compensated";

export interface Step {
  name: string;
  state: string;
  attempts?: number;
  started_at_ms?: number;
  ended_at_ms?: number;
  result?: Json;
}

/** A saga's record. A start without `waitMs`, or by a user who may not read it, has only `id` and `status`. */
export interface Saga<Input = Json> {
  id: string;
  status: Status;
  definition?: string;
  version?: number;
  input?: Input;
  steps?: Step[];
  reason?: string | null;
  repeated_because?: string | null;
  needs_operator?: string | null;
  paused?: boolean;
  created_at_ms?: number;
  ended_at_ms?: number | null;
}

/** The parameters of `GET /v1/sagas`. */
export interface Filters {
  definition?: string;
  step?: string;
  status?: Status | "active";
  needs_operator?: boolean;
  because?: string;
  older_than_s?: number;
  newer_than_s?: number;
  search?: string;
  /** The `next` of the page before. */
  after?: string | null;
  limit?: number;
}

/** What a service responds. */
export interface Outcome<Body = Json> {
  status: number;
  body: Body;
}

export type EffectResult = { status: number; body?: unknown };

/** A lock that this process holds. */
export interface Lock {
  /** An integer that grows from holder to holder: the receiver of a write must refuse one lower than it has seen. */
  readonly token: string;
  /** Whether the lease is certainly valid at this moment. A write can still arrive later: compare tokens. */
  readonly isHeld: boolean;
  /** Sets a key of the default keyspace, only while this lock is held. Otherwise throws `LockLost`. */
  put(key: string | Uint8Array, value: string | Uint8Array): Promise<void>;
  /** Lets the next client have the lock. */
  release(): Promise<void>;
}

/** A connection to a cluster. It leaves a node that fails, and logs in again when its token has expired. */
export class Client {
  /** `endpoints` are comma-separated. The first request connects. */
  constructor(endpoints?: string, options?: Options);
  /** A client with the settings in `QUORATE_ENDPOINTS`, `QUORATE_USER` and the other variables of `quorate`. */
  static fromEnv(options?: Options): Client;

  /** The session token of the last response. Give it to another client, which then reads no older data. */
  session: string;

  /**
   * Sends any request of the HTTP API, and returns its JSON. A body that is not bytes is sent as JSON. If its outcome is
   * unknown, it is repeated only if it is a GET request, or if `isRepeatable` is set.
   */
  request<Reply = Json>(method: string, path: string, body?: unknown, options?: { isRepeatable?: boolean }): Promise<Reply>;

  /** Saves a definition in TOML or JSON, and returns its version. */
  defineSaga(name: string, definition: string): Promise<number>;
  /**
   * Starts a saga, and returns it when it has ended, or as it is after `waitMs`, rounded up to whole seconds. A saga with
   * this `id` runs only once, however often you start it. By default, the id is random.
   */
  startSaga(definition: string, input?: unknown, options?: { id?: string; waitMs?: number }): Promise<Saga>;
  /** Ends a step that waits, with this result. With a reason in `refused`, the saga is undone instead. */
  signalSaga(id: string, step: string, result?: unknown, options?: { refused?: string }): Promise<void>;
  /** A saga's record when it has ended, or as it is after `waitMs`. Null if there is no such saga. */
  getSaga<Input = Json>(id: string, options?: { waitMs?: number }): Promise<Saga<Input> | null>;
  /** A page of sagas, without their inputs and steps. `next` is null after the last page. */
  listSagas(filters?: Filters): Promise<{ sagas: Saga[]; next: string | null }>;

  /** The value of a key in a keyspace with Redis data. */
  get(keyspace: string, key: string): Promise<Buffer | null>;
  /** Sets a key. If the outcome is unknown, this is not repeated: it could overwrite a later write. */
  put(keyspace: string, key: string, value: string | Uint8Array): Promise<void>;

  /**
   * Carries out a request once, and returns its status and its body, also to those who repeat it.
   *
   * `scope` separates callers that must not see each other's responses, and `fingerprint` is a hash of the request.
   * `effect` gets true if an earlier attempt was interrupted: then it has to find out how far that one came. A temporary
   * failure, such as 503, is not saved. If `effect` throws, the key becomes free after `timeoutS`.
   */
  idempotent(
    scope: string,
    key: string,
    fingerprint: string,
    effect: (isRecovering: boolean) => EffectResult | Promise<EffectResult>,
    options?: { timeoutS?: number; retentionS?: number },
  ): Promise<Outcome>;

  /** Waits for a lock, and holds it while `work` runs. If this process dies, others get it after `ttlS` seconds. */
  withLock<T>(name: string, work: (lock: Lock) => T | Promise<T>, options?: { ttlS?: number; timeoutMs?: number }): Promise<T>;

  /** Closes the idle connections. They never keep the process alive. */
  close(): void;
}

/** A connection of the package `pg` that no other request uses at the same time, such as the result of `pool.connect()`. */
export interface Connection {
  query(sql: string, values?: any[]): Promise<{ rowCount: number | null; rows: any[] }>;
}

/**
 * Carries out an operation of a saga once, and returns its status and its body.
 *
 * A request can arrive twice, and an action even after its compensation. So this inserts a row into the table
 * `saga_operation` in the transaction of the effect. `effect` must use the same connection, and not commit.
 *
 * Only a 2xx response keeps the changes of `effect`. A success is saved for all repetitions, and so is a response that the
 * definition lists in `refusals`. After 202, an exception or any other response, `effect` runs again.
 */
export function once(
  db: Connection,
  headers: { get(name: string): string | null | undefined } | Record<string, string | string[] | undefined>,
  effect: () => EffectResult | Promise<EffectResult>,
): Promise<Outcome>;
