/**
 * A transaction with an idempotency key.
 *
 * Each attempt first locks the key's row. If the row has a result, the body does not run. Otherwise
 * the result is written to the row, which commits or aborts together with the body's changes. A
 * prepared attempt keeps the lock until it is decided, so a repeat waits for the outcome.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import {
  BackgroundCall,
  backOff,
  codeOf,
  hasTrait,
  MycnetError,
  type ParentCall,
  runIn,
  textOf,
} from "../../../core/mod.ts";
import type { Attempt, AttemptSetup } from "./attempt.ts";
import { type CommitSetup, repeatRemedy } from "./commit.ts";
import { workLost } from "./failover.ts";
import { checkSameClient, nestedClientDigest } from "../../shared/calls/gateway_client.ts";
import { keyTypeName } from "../../shared/shards/internal_types.ts";
import { keyClient, type KeyRow, maxResultBytes } from "./key_rows.ts";

const polls = { initial: 20, cap: 500, least: 0.5 };
/**
 * Starts the entry of a row's `databases` that names a gateway's client. No participant has such
 * a name. It is part of the stored format.
 */
const clientMark = "@client:";

/** The dependencies of a keyed transaction. */
export interface KeyedSetup extends AttemptSetup, CommitSetup {
  /** Makes sure that the rows are hosted. It is called again after a key could not be locked. */
  enableKeys(): Promise<void>;
}

/** Remembers across the transactions of a node that the rows are hosted. */
export interface KeysState {
  enabled?: Promise<void> | undefined;
}

/** The key of one transaction, across its attempts. */
export class KeyedRun {
  /** The row of an earlier transaction, once an attempt has found it. */
  found: KeyRow | undefined;
  readonly #setup: KeyedSetup;
  readonly #state: KeysState;
  readonly #key: string;
  /** The latest attempt that has found the key free. */
  #holder: Attempt | undefined;

  constructor(setup: KeyedSetup, state: KeysState, key: string) {
    this.#setup = setup;
    this.#state = state;
    this.#key = key;
  }

  /** Runs `body` unless the key has a result. Returns the decoded result in both cases. */
  async run<T>(
    attempt: Attempt,
    outer: ParentCall | undefined,
    body: () => Promise<T>,
  ): Promise<T> {
    const context = attempt.keyContext(`${keyTypeName}/${this.#key}`, outer);
    const client = keyClient(this.#setup.sessions(context), this.#key);
    const ambient = new BackgroundCall(outer);
    const lock = () => runIn(ambient, () => client.lock());
    const row = await this.#whenEnabled(attempt, lock);
    attempt.checkActive();
    const user = outer && nestedClientDigest(outer.metadata, outer.depth + 1);
    const userEntry = user && clientMark + user;
    if (row !== null) {
      const firstEntry = row.databases.find((it) => it.startsWith(clientMark));
      checkSameClient("a transaction", firstEntry, userEntry);
      this.found = { ...row, databases: row.databases.filter((it) => it !== firstEntry) };
      return decode(row.result) as T;
    }
    this.#holder = attempt;
    const value = await body().catch(async (error) => {
      // If the lock was lost, a repeat may have caused the error. This call then causes a retry.
      await lock().catch(() => {});
      throw error;
    });
    const result = encodeResult(value);
    const databases = [...attempt.branches].filter(([, it]) => !it.blocksReaders).map(([it]) => it);
    if (userEntry !== undefined) databases.push(userEntry);
    await runIn(ambient, () => client.store({ id: attempt.id, result, databases }));
    return decode(result) as T;
  }

  /** Returns the error to report for one that ended the transaction in `attempt`. */
  explain(error: unknown, attempt: Attempt | undefined): unknown {
    if (
      attempt === this.#holder || !hasTrait(error, "silent", "nodeFailure", "transaction_aborted")
    ) return error;
    const message =
      `the outcome for the idempotency key ${JSON.stringify(this.#key)} is unknown, ` +
      `because the key could not be locked: ${textOf(error)}`;
    return new MycnetError("transaction_unknown", message, {
      cause: error,
      remedy: `${repeatRemedy} If that keeps failing, check \`mycnet transactions\`, ` +
        `and that \`mycnet sessions\` shows ${keyTypeName} on the full nodes.`,
    });
  }

  /**
   * Waits until the databases of the earlier transaction have applied it, as its caller did.
   * @throws `transaction_incomplete`.
   */
  async untilApplied(signal: AbortSignal): Promise<void> {
    if (this.found === undefined || this.found.databases.length === 0) return;
    const { host, records } = this.#setup;
    const { id, databases } = this.found;
    let problem = "that could not be checked in time";
    for (let tries = 0; !signal.aborted; tries++) {
      const view = await records.read(id, { signal }).catch(() => undefined);
      const { record, error } = view?.records.get(id) ?? {};
      const waiting = databases.find((it) => record?.participants.includes(it));
      if (view !== undefined && error === undefined && waiting === undefined) return;
      if (record?.lost?.length) throw workLost(record.lost[0]);
      if (waiting !== undefined) problem = `"${waiting}" has not applied it yet`;
      await backOff(host, polls, tries, signal);
    }
    const message = `transaction ${id} has committed with this idempotency key, but a read may ` +
      `miss its changes: ${problem}`;
    throw new MycnetError("transaction_incomplete", message);
  }

  async #whenEnabled<T>(attempt: Attempt, lock: () => Promise<T>): Promise<T> {
    try {
      await attempt.race(this.#state.enabled ??= this.#setup.enableKeys());
      return await lock();
    } catch (error) {
      // A restore of the coordination store may have lost the marker.
      if (!attempt.failure?.isRetryable) this.#state.enabled = undefined;
      if (["no_quorum", "lease_lost"].includes(codeOf(error)!)) attempt.retry(error);
      throw error;
    }
  }
}

function encodeResult(value: unknown): Uint8Array {
  const remedy = "Return plain data, such as an id, from the body. Nothing was changed.";
  let bytes: Uint8Array;
  try {
    bytes = encode(value, "result");
  } catch (cause) {
    const message = `the result cannot be stored for its idempotency key: ${textOf(cause)}`;
    throw new MycnetError("invalid_argument", message, { cause, remedy });
  }
  if (bytes.length <= maxResultBytes) return bytes;
  const message = `the result has ${bytes.length} bytes, but an idempotency key keeps at most ` +
    `${maxResultBytes}`;
  throw new MycnetError("too_large", message, { remedy });
}
