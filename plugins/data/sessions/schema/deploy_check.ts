/**
 * Notices a schema that has changed without its `stateVersion`, by validating the stored states.
 *
 * No `migrate` runs for such a change, so handlers would get states that their schema refuses. The
 * check stops the deploy at the first mismatch, by reporting it in health.
 *
 * 1. Each host that starts with the changed schema checks a sample from every shard. A rolling
 *    restart waits for that.
 * 2. The first host of the deploy then checks all other states.
 * 3. So does the last host, because the older code has stored states until then. It then records
 *    the schema as accepted (history.ts), and no host checks it again.
 */
import {
  type Coordination,
  errorFields,
  forEachConcurrently,
  type Holding,
  MycnetError,
  orAborted,
  type ReplicationLog,
  retry,
  statedReason,
} from "../../../../core/mod.ts";
import { tryDecode } from "../../../shared/encoding/decoding.ts";
import type { SessionType } from "../handlers/session_type.ts";
import { SchemaMismatch } from "../handlers/state_parsing.ts";
import { fillDefaults } from "../../../shared/records/state_defaults.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import type { OpenShards, TypeShards } from "../../shards/requests/type_shards.ts";
import { acceptSchema, isSameSchema, readHistory } from "./history.ts";
import { runningSchemas, schemaOf } from "./host_schemas.ts";
import { describeMismatch, invalidPaths, upToDateState } from "./validation.ts";

/** The first page of each shard is the sample. */
const pageQuery = {
  prefix: "",
  limit: 256,
  maxBytes: 256 * 1024,
  states: "stored",
  hasLateTimer: false,
  isFirst: false,
  isSchemaCheck: true,
} as const;
const concurrentSamples = 8;
/**
 * How long a restart waits for the sample, in ms. A shard that is down may need that very restart.
 */
const sampleMs = 60_000;
/** The pause between two pages, in ms. */
const pauseMs = 10;
/** The pause before a page with a mismatch is read again, in ms. */
const recheckMs = 5000;
/** How often a host asks whether others still have another schema, in ms. */
const othersMs = 30_000;
/**
 * The errors of a node that does not host the type. It refuses a worker, as it would any client.
 */
const absentCodes = ["unavailable", "permission_denied"];
const retries = { initial: 200, cap: 10_000, least: 0.5 };

/** The dependencies of {@linkcode DeployCheck}. */
export interface DeployCheckDependencies {
  readonly log: ReplicationLog;
  readonly engines: Iterable<Coordination>;
  readonly openShards: OpenShards;
  readonly self: () => { readonly id: string };
}

/** A session whose state does not match the schema. Health shows `problem`, but never the key. */
interface Mismatch {
  readonly key: string;
  readonly problem: string;
  /** See `SessionType.mismatchedFields`. */
  readonly fields: readonly string[];
}

/** The check of one hosted type. It runs until it has passed or is disposed of. */
export class DeployCheck implements Disposable {
  readonly #type: SessionType;
  readonly #node: DeployCheckDependencies;
  readonly #stopped = new AbortController();
  /** For each unfinished shard, the key up to which its states match. */
  readonly #cursors = new Map<number, string>();
  /** For each shard, the mismatch in the page after its cursor. */
  readonly #mismatches = new Map<number, Mismatch>();
  /** True from the first mismatch until all states have passed. */
  #hasFailed = false;
  /** A rolling restart waits for the sample until this time. */
  #holdsUntilMs: number;

  constructor(type: SessionType, node: DeployCheckDependencies) {
    this.#type = type;
    this.#node = node;
    this.#holdsUntilMs = type.host.now() + sampleMs;
    this.#run().catch((error) => {
      if (this.#stopped.signal.aborted) return;
      const fields = { type: type.name, ...errorFields(error) };
      type.host.log.error("Could not check the stored states against their schema.", fields);
    }).finally(() => this.#endHolding());
  }

  /** What a rolling restart has to wait for. */
  get holding(): Holding | undefined {
    const { name, host } = this.#type;
    if (this.#hasFailed || host.now() >= this.#holdsUntilMs) return undefined;
    return {
      name: `the schema check of "${name}"`,
      waitingFor: `to check the stored states of "${name}"`,
    };
  }

  /** True while a state is known not to match. */
  get hasMismatch(): boolean {
    return this.#mismatches.size > 0;
  }

  /** Why the deploy must not go on. */
  get problem(): string | undefined {
    if (!this.#hasFailed) return undefined;
    const change = `the state schema of "${this.#type.name}" has changed without its stateVersion`;
    const [mismatch] = this.#mismatches.values();
    if (mismatch === undefined) return `${change}, and the remaining states are being checked`;
    return `${change}, and ${mismatch.problem} in a session that this node's log names; raise ` +
      "stateVersion and add migrate, go back to the earlier schema, or correct or delete such " +
      "sessions";
  }

  [Symbol.dispose](): void {
    this.#stopped.abort();
  }

  async #run(): Promise<void> {
    const { name } = this.#type;
    const { signal } = this.#stopped;
    await this.#untilPlaced();
    const own = schemaOf(this.#type);
    const { schemas } = await this.#retry(() => readHistory(this.#engine, name, signal));
    if (schemas.some((it) => isSameSchema(it, own))) return;
    // The first schema of a `stateVersion` is accepted without a check.
    const isChanged = schemas.some((it) => it.stateVersion === own.stateVersion);
    while (isChanged) {
      const isLast = await this.#checkAllStates();
      if (isLast) break;
      const mustCheckAgain = await this.#untilLast();
      if (!mustCheckAgain) return;
    }
    this.#endHolding();
    await this.#retry(() => acceptSchema(this.#engine, name, own, signal));
  }

  /**
   * Waits until no host has another schema, because the last old host may stop instead of
   * restarting. Then it returns true on the host with the lowest id, which checks again. It returns
   * false once another host has accepted the schema.
   */
  async #untilLast(): Promise<boolean> {
    const { log, openShards, self } = this.#node;
    const { host, name } = this.#type;
    const { signal } = this.#stopped;
    const own = schemaOf(this.#type);
    const shards = await this.#retry(() => openShards(name, { signal }));
    while (true) {
      await host.sleep(othersMs, signal);
      const { schemas } = await this.#retry(() => readHistory(this.#engine, name, signal));
      if (schemas.some((it) => isSameSchema(it, own))) return false;
      const hosts = await this.#retry(() => runningSchemas(log, shards, absentCodes));
      if (hosts.every((it) => isSameSchema(it, own) && it.node >= self().id)) return true;
    }
  }

  /** Like `#checkStates`, which it starts again if the type is resharded. */
  async #checkAllStates(): Promise<boolean> {
    try {
      return await this.#checkStates();
    } catch (error) {
      if (statedReason(error) !== "resharded") throw error;
      this.#cursors.clear();
      this.#mismatches.clear();
      return await this.#checkAllStates();
    }
  }

  /** Resolves when the states match. Returns true if no running host has another schema. */
  async #checkStates(): Promise<boolean> {
    const { log, openShards, self } = this.#node;
    const { signal } = this.#stopped;
    const shards = await this.#retry(() => openShards(this.#type.name, { signal }));
    const hosts = await this.#retry(() => runningSchemas(log, shards, absentCodes));
    const others = hosts.filter((it) => it.node !== self().id);
    const deployed = others.filter((it) => isSameSchema(it, schemaOf(this.#type)));
    const isFirst = deployed.length === 0;
    const isLast = deployed.length === others.length;
    // A rolling restart watches only its current node, so this node repeats the others' findings.
    this.#hasFailed = deployed.some((it) => it.hasMismatch);
    await forEachConcurrently(shards.all, concurrentSamples, (shard) => {
      this.#cursors.set(shard, "");
      return this.#checkPage(shards, shard);
    });
    this.#endHolding();
    if (isFirst || isLast || this.#hasFailed) await this.#checkRest(shards);
    this.#hasFailed = false;
    this.#type.mismatchedFields.clear();
    return isLast;
  }

  /** Checks the pages after the sample. At a mismatch, it waits until that has been corrected. */
  async #checkRest(shards: TypeShards): Promise<void> {
    while (this.#cursors.size > 0) {
      const [shard] = (this.#mismatches.size > 0 ? this.#mismatches : this.#cursors).keys();
      await this.#checkPage(shards, shard);
      const waitMs = this.#mismatches.has(shard) ? recheckMs : pauseMs;
      await this.#type.host.sleep(waitMs, this.#stopped.signal);
    }
  }

  async #checkPage(shards: TypeShards, shard: number): Promise<void> {
    const query = { ...pageQuery, after: this.#cursors.get(shard)! };
    const { sessions, next } = await this.#retry(() => shards.ask(shard, "list", query));
    const mismatch = await firstMismatch(this.#type, sessions);
    if (mismatch !== undefined) {
      const { problem, key } = mismatch;
      if (this.#mismatches.get(shard)?.key !== key) {
        const fields = { type: this.#type.name, key, problem };
        this.#type.host.log.error("A session's state does not match its changed schema", fields);
      }
      this.#mismatches.set(shard, mismatch);
      this.#hasFailed = true;
      for (const field of mismatch.fields) this.#type.mismatchedFields.add(field);
      return;
    }
    this.#mismatches.delete(shard);
    if (next === undefined) this.#cursors.delete(shard);
    else this.#cursors.set(shard, next);
  }

  #endHolding(): void {
    this.#holdsUntilMs = -Infinity;
  }

  /**
   * Waits until the type has shards. Before that it has no states, and must get no schema record.
   */
  async #untilPlaced(): Promise<void> {
    const routes = this.#node.log.routes(this.#type.name);
    while (routes.shards === undefined) {
      const changed = Promise.withResolvers<void>();
      using _watch = routes.onChange(changed.resolve);
      await orAborted(changed.promise, this.#stopped.signal);
    }
  }

  get #engine(): Coordination {
    const [engine] = this.#node.engines;
    if (engine === undefined) throw new MycnetError("unavailable", "no coordination plugin runs");
    return engine;
  }

  /** Retries until the type is resharded. Health already reports a lost quorum or shard. */
  async #retry<T>(request: () => Promise<T>): Promise<T> {
    const { host, name: type } = this.#type;
    const { signal } = this.#stopped;
    const shouldRetry = (error: unknown): boolean => {
      host.log.debug("The check of a state schema has to wait.", { type, ...errorFields(error) });
      return statedReason(error) !== "resharded";
    };
    signal.throwIfAborted();
    return await retry({ host, backoff: retries, signal, shouldRetry }, request);
  }
}

async function firstMismatch(
  type: SessionType,
  sessions: readonly ListedSession[],
): Promise<Mismatch | undefined> {
  const schema = type.definition.session.state;
  for (const [key, , , , stateVersion, bytes] of sessions) {
    if (stateVersion < type.stateVersion) {
      const stored = { key, stateVersion, state: bytes! };
      const outcome = await upToDateState(type, stored).catch((error) => error);
      // Other errors come from `migrate`, and may quote a stored value, which health must not show.
      if (outcome instanceof SchemaMismatch) return { key, problem: outcome.message, fields: [] };
    }
    // A state of another version, or one that cannot be decoded, says nothing about this schema.
    const state = stateVersion === type.stateVersion ? tryDecode(bytes!) : undefined;
    if (state === undefined) continue;
    fillDefaults(schema, state);
    const paths = await invalidPaths(schema, state);
    if (paths.length === 0) continue;
    const fields = paths.map(([field = ""]) => String(field));
    return { key, problem: describeMismatch(schema, state, paths[0]), fields };
  }
  return undefined;
}
