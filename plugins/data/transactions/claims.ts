/** The server's side of the claims in claim_rows.ts: it takes a key, or waits for the call that has it. */
import type { NodeRef } from "@mycnet/protocols/frame";
import {
  anySignal,
  backOff,
  type Coordination,
  decodeFailure,
  encodeFailure,
  errorFields,
  type Host,
  orAborted,
  partsOf,
  raceTimeout,
  RateLimitedLogger,
  type Sessions,
  withoutCallContext,
} from "../../../core/mod.ts";
import {
  type ClaimRequest,
  type HeldKey,
  type KeyClaims,
  type WaitingCall,
} from "../../shared/calls/key_claims.ts";
import type { Outcome, Replay } from "../../shared/calls/keyed.ts";
import { decodeFormat, formatRecord, oldestFormat } from "../../shared/node/cluster_format.ts";
import { claimsEnabled, claimTypeName } from "../../shared/shards/internal_types.ts";
import { enableType } from "./markers.ts";
import { maxResultBytes } from "./key_rows.ts";
import {
  type Claimant,
  type ClaimClient,
  claimClient,
  claimKey,
  type FoundClaim,
} from "./claim_rows.ts";

/** The pauses of a repeat that waits for a running call. */
const polls = { initial: 10, cap: 250, least: 0.5 };
/** The longest wait for the rows, in ms. */
const claimMs = 30_000;
/** How long an answer waits for its outcome to be stored, in ms. A drain waits longer. */
const answerMs = 2000;
/** How long an outcome is offered to hosts that are down, in ms. */
const settleMs = 10 * 60_000;
/** The most claims of unknown outcome that are being withdrawn. An outage may cause any number. */
const maxWithdrawals = 1024;

/** The dependencies of {@linkcode ClusterClaims}. */
export interface ClaimsDependencies {
  readonly host: Host;
  readonly self: NodeRef;
  readonly sessions: Iterable<Sessions>;
  readonly engine: () => Coordination;
  /** Called before each claim. */
  readonly noteUse: () => void;
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
}

/** Claims keys for the services of this node. */
export class ClusterClaims implements KeyClaims {
  readonly #dependencies: ClaimsDependencies;
  readonly #log: RateLimitedLogger;
  #isUsedByAll = false;
  #enabled: Promise<void> | undefined;
  #withdrawals = 0;

  constructor(dependencies: ClaimsDependencies) {
    this.#dependencies = dependencies;
    this.#log = new RateLimitedLogger(dependencies.host);
  }

  get isAvailable(): boolean {
    const [sessions] = this.#dependencies.sessions;
    return sessions !== undefined;
  }

  isUsedByAll(): true | Promise<boolean> {
    return this.#isUsedByAll || withoutCallContext(() => this.#readFormat());
  }

  claim(request: ClaimRequest, call: WaitingCall): Promise<HeldKey | Replay> {
    this.#dependencies.noteUse();
    return withoutCallContext(() => this.#claim(request, call));
  }

  isClaimed({ service, method, key }: ClaimRequest): Promise<boolean> {
    const { sessions: [sessions], signal } = this.#dependencies;
    const rows = claimClient(sessions, claimKey(service, method, key));
    return withoutCallContext(async () => {
      await this.#enable();
      return await rows.isClaimed(undefined, { signal });
    });
  }

  #enable(): Promise<void> {
    this.#enabled ??= enableType(this.#dependencies.engine(), claimsEnabled);
    this.#enabled.catch(() => this.#enabled = undefined);
    return this.#enabled;
  }

  async #readFormat(): Promise<boolean> {
    const { engine, signal } = this.#dependencies;
    const { entries: [entry] } = await engine().read(formatRecord.table, { signal });
    this.#isUsedByAll ||= decodeFormat(entry?.value) >= oldestFormat;
    return this.#isUsedByAll;
  }

  async #claim(request: ClaimRequest, call: WaitingCall): Promise<HeldKey | Replay> {
    const { host, self, sessions: [sessions], signal: stopping } = this.#dependencies;
    const { service, method, input, client } = request;
    const key = claimKey(service, method, request.key);
    const rows = claimClient(sessions, key);
    const own = { id: host.id(), node: self.id, generation: self.generation, input, client };
    const signal = anySignal(call.signal, stopping);
    for (let tries = 0;; tries++) {
      const row = await this.#ask(rows, own, call.deadline(), signal);
      if (row.id === own.id) return { settle: (outcome) => this.#settle(rows, own.id, outcome) };
      const replay = this.#replayOf(row, request, key);
      if (replay !== undefined) return replay;
      await backOff(host, polls, tries, signal);
      if (!signal.aborted) continue;
      const message = `the first call of ${service}/${method} with this idempotency key is ` +
        `still running on "${row.node}"`;
      return { code: "deadline_exceeded", message, mayHaveRun: true };
    }
  }

  async #ask(
    rows: ClaimClient,
    claimant: Claimant,
    leftMs: number,
    signal: AbortSignal,
  ): Promise<FoundClaim> {
    try {
      await orAborted(this.#enable(), signal);
      const timeout = Math.max(1, Math.ceil(Math.min(leftMs, claimMs)));
      return await rows.claim(claimant, { timeout, signal });
    } catch (error) {
      // A restore of the coordination store may have lost the marker.
      this.#enabled = undefined;
      if (partsOf(error, "mayHaveRun").mayHaveRun) this.#withdraw(rows, claimant.id);
      throw error;
    }
  }

  /** Frees a key that may have been taken for a handler which will not run. */
  #withdraw(rows: ClaimClient, id: string): void {
    if (this.#withdrawals >= maxWithdrawals) return;
    this.#withdrawals++;
    void this.#store(rows, id, undefined).then(() => this.#withdrawals--);
  }

  #settle(rows: ClaimClient, id: string, outcome: Outcome | undefined): Promise<void> {
    const stored = withoutCallContext(() => this.#store(rows, id, outcome));
    return raceTimeout(this.#dependencies.host, answerMs, stored, () => {});
  }

  /** Never rejects. */
  async #store(rows: ClaimClient, id: string, answer: Outcome | undefined): Promise<void> {
    const { signal } = this.#dependencies;
    const outcome = answer && answer.body.length > maxResultBytes ? { ok: answer.ok } : answer;
    try {
      await rows.settle({ id, outcome }, { timeout: settleMs, signal });
    } catch (error) {
      const line =
        "Could not store the outcome of a call with an idempotency key; its repeats fail.";
      if (!signal.aborted) this.#log.say("warn", line, errorFields(error));
    }
  }

  /** Returns what a repeat gets, or undefined while the first call is running. */
  #replayOf(row: FoundClaim, request: ClaimRequest, key: string): Replay | undefined {
    const subject = `${request.service}/${request.method}`;
    const used = `this idempotencyKey was already used for ${subject}`;
    const isForeign = row.client !== undefined && request.client !== undefined &&
      row.client !== request.client;
    if (isForeign) {
      const remedy = "Put the user's name into the key.";
      return { code: "conflict", message: `${used} by another client`, mayHaveRun: false, remedy };
    }
    // The first one may have run: a new key could do its work twice.
    if (row.input !== request.input) {
      const message = `${used} with a different input or different claims`;
      const remedy = "Repeat the call exactly as it was sent, or use a new key for new work.";
      return { code: "invalid_argument", message, mayHaveRun: true, remedy };
    }
    if (row.outcome?.body !== undefined) {
      const { ok, body } = row.outcome;
      const failure = ok ? undefined : decodeFailure(body);
      if (failure === undefined || failure.code === "application") return { ok, body };
      const remedy = freeingRemedy(subject, key);
      this.#logBlockedKey("has failed", subject, row, key);
      return { ok, body: encodeFailure({ ...failure, remedy }) };
    }
    if (row.outcome !== undefined) {
      const message = `${used}, whose answer had more than ${maxResultBytes} bytes`;
      return { code: "answer_gone", message, mayHaveRun: true, remedy: "Query the outcome." };
    }
    if (!row.hasServerEnded) return undefined;
    this.#logBlockedKey("was cut off", subject, row, key);
    const message = `${used} on "${row.node}", which was lost before the handler returned`;
    return { code: "answer_gone", message, mayHaveRun: true, remedy: freeingRemedy(subject, key) };
  }

  /** Tells the operator how to free a key, which its caller may never learn. */
  #logBlockedKey(what: string, method: string, row: FoundClaim, key: string): void {
    const line = `A call with an idempotency key ${what}, so its repeats fail.`;
    const remedy = freeingRemedy(method, key);
    this.#log.say("warn", line, { method, server: row.node, remedy }, key);
  }
}

function freeingRemedy(method: string, key: string): string {
  return "Check what the handler has done. To let it run again, run " +
    `\`mycnet sessions delete ${claimTypeName} ${key} --yes\`, or for all failed calls ` +
    `\`mycnet free-keys ${method} --yes\`.`;
}
