/**
 * Notices a schema that has changed without its `stateVersion`, by validating the stored states.
 *
 * No `migrate` runs for such a change, so handlers would get states that their schema refuses. The
 * check stops the deploy at the first mismatch, by reporting it in health.
 *
 * 1. Each host that starts with the changed schema checks a sample: the first page of every shard.
 *    A rolling restart waits for that.
 * 2. The first host of the deploy then checks all other states. So does any host once a mismatch is
 *    known, so that its health stays degraded until every state has been corrected.
 * 3. The last host checks all states too, because the older code has stored states until then. It
 *    then records the schema as accepted, and no host checks it again.
 * 4. The last old host may stop instead of restarting. So the other hosts keep watching, and once
 *    no old host runs, the one with the lowest id does step 3.
 *
 * The check delays a rolling restart in two ways. It _holds_ the restart while it reads the sample,
 * for at most `sampleMs`. It _blocks_ the deploy, without a limit, once a mismatch is known.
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
import { type KeyedState, keyedStateOf } from "../requests/states.ts";
import { fillDefaults } from "../../../shared/records/state_defaults.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import type { OpenShards, TypeShards } from "../../shards/requests/type_shards.ts";
import { acceptSchema, isSameSchema, readHistory, type SchemaId } from "./history.ts";
import { type HostSchema, runningSchemas, schemaOf } from "./host_schemas.ts";
import { describeMismatch, invalidPaths, upToDateState } from "./validation.ts";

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
  /** The top-level fields that do not match. */
  readonly fields: readonly string[];
}

/** How far the deploy had got when a check began. */
interface Rollout {
  /** No other running host has this schema. */
  readonly isFirstHost: boolean;
  /** Every other running host has this schema, so no old code stores states any more. */
  readonly isLastHost: boolean;
  /** Another host with this schema has found a mismatch. */
  readonly hasMismatch: boolean;
}

/** The check of one hosted type. It runs until it has passed or is disposed of. */
export class DeployCheck implements Disposable {
  readonly #type: SessionType;
  readonly #dependencies: DeployCheckDependencies;
  readonly #stopped = new AbortController();
  /** For each unfinished shard, the key up to which its states match. */
  readonly #cursors = new Map<number, string>();
  /** For each shard, the mismatch in the page after its cursor. */
  readonly #mismatches = new Map<number, Mismatch>();
  /**
   * Which host has found a mismatch, if any has. That blocks the deploy until all states have
   * passed, even after the session is corrected, since others are likely to have the same fault.
   */
  #mismatchFoundBy: "nobody" | "thisHost" | "anotherHost" = "nobody";
  /**
   * A rolling restart waits for the sample until this time. `-Infinity` once the hold has ended.
   */
  #holdsUntilMs: number;

  constructor(type: SessionType, dependencies: DeployCheckDependencies) {
    this.#type = type;
    this.#dependencies = dependencies;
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
    if (this.#blocksDeploy || host.now() >= this.#holdsUntilMs) return undefined;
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
    if (!this.#blocksDeploy) return undefined;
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

  get #blocksDeploy(): boolean {
    return this.#mismatchFoundBy !== "nobody";
  }

  async #run(): Promise<void> {
    await this.#untilPlaced();
    const own = schemaOf(this.#type);
    const { schemas: accepted } = await this.#readAccepted();
    if (accepted.some((it) => isSameSchema(it, own))) return;
    // The first schema of a `stateVersion` needs no check: `migrate` converts the older states.
    const isNewVersion = accepted.every((it) => it.stateVersion !== own.stateVersion);
    if (isNewVersion) return await this.#accept();

    let rollout = await this.#checkStatesAcrossReshards();
    while (!rollout.isLastHost) {
      const outcome = await this.#watchRollout();
      if (outcome === "acceptedByAnotherHost") return;
      rollout = await this.#checkStatesAcrossReshards();
    }
    await this.#accept();
  }

  #readAccepted(): Promise<{ schemas: SchemaId[] }> {
    return this.#retry(() =>
      readHistory(this.#coordination, this.#type.name, this.#stopped.signal)
    );
  }

  #accept(): Promise<void> {
    const { name } = this.#type;
    const { signal } = this.#stopped;
    this.#endHolding();
    return this.#retry(() => acceptSchema(this.#coordination, name, schemaOf(this.#type), signal));
  }

  /** Step 4: waits until the last check has been done by another host, or falls to this one. */
  async #watchRollout(): Promise<"acceptedByAnotherHost" | "lastCheckIsDue"> {
    const { log, openShards, self } = this.#dependencies;
    const { host, name } = this.#type;
    const { signal } = this.#stopped;
    const own = schemaOf(this.#type);
    const shards = await this.#retry(() => openShards(name, { signal }));
    while (true) {
      await host.sleep(othersMs, signal);
      const { schemas: accepted } = await this.#readAccepted();
      if (accepted.some((it) => isSameSchema(it, own))) return "acceptedByAnotherHost";
      const hosts = await this.#retry(() => runningSchemas(log, shards));
      const isDeployed = hosts.every((it) => isSameSchema(it, own));
      const hasLowestId = hosts.every((it) => it.node >= self().id);
      if (isDeployed && hasLowestId) return "lastCheckIsDue";
    }
  }

  /** Runs `#checkStates`, and starts it again if a resharding replaces the shards. */
  async #checkStatesAcrossReshards(): Promise<Rollout> {
    try {
      return await this.#checkStates();
    } catch (error) {
      if (statedReason(error) !== "resharded") throw error;
      this.#cursors.clear();
      this.#mismatches.clear();
      return await this.#checkStatesAcrossReshards();
    }
  }

  /** Steps 1 to 3: resolves when the states that this host has to check all match. */
  async #checkStates(): Promise<Rollout> {
    const { log, openShards, self } = this.#dependencies;
    const { signal } = this.#stopped;
    const shards = await this.#retry(() => openShards(this.#type.name, { signal }));
    const hosts = await this.#retry(() => runningSchemas(log, shards));
    const rollout = rolloutOf(schemaOf(this.#type), hosts.filter((it) => it.node !== self().id));
    // A rolling restart watches only its current node, so this node repeats the others' findings.
    this.#mismatchFoundBy = rollout.hasMismatch ? "anotherHost" : "nobody";
    await forEachConcurrently(shards.all, concurrentSamples, (shard) => {
      this.#cursors.set(shard, "");
      return this.#checkPage(shards, shard);
    });
    this.#endHolding();
    const mustCheckAll = rollout.isFirstHost || rollout.isLastHost || this.#blocksDeploy;
    if (mustCheckAll) await this.#checkRest(shards);
    this.#mismatchFoundBy = "nobody";
    this.#type.mismatchedFields.clear();
    return rollout;
  }

  /** Checks the pages after the sample. At a mismatch, it waits until that has been corrected. */
  async #checkRest(shards: TypeShards): Promise<void> {
    while (this.#cursors.size > 0) {
      const [shardWithMismatch] = this.#mismatches.keys();
      const [unfinishedShard] = this.#cursors.keys();
      const shard = shardWithMismatch ?? unfinishedShard;
      await this.#checkPage(shards, shard);
      const waitMs = this.#mismatches.has(shard) ? recheckMs : pauseMs;
      await this.#type.host.sleep(waitMs, this.#stopped.signal);
    }
  }

  /** Checks a shard's next page. Its cursor moves on only if the whole page matches. */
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
      this.#mismatchFoundBy = "thisHost";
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
    const routes = this.#dependencies.log.routes(this.#type.name);
    while (routes.shards === undefined) {
      const changed = Promise.withResolvers<void>();
      using _watch = routes.onChange(changed.resolve);
      await orAborted(changed.promise, this.#stopped.signal);
    }
  }

  get #coordination(): Coordination {
    const [engine] = this.#dependencies.engines;
    if (engine === undefined) throw new MycnetError("unavailable", "no coordination plugin runs");
    return engine;
  }

  /**
   * Retries a request after any error but a resharding. Health already reports a lost quorum or
   * shard.
   */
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

function rolloutOf(own: SchemaId, otherHosts: readonly HostSchema[]): Rollout {
  const deployed = otherHosts.filter((it) => isSameSchema(it, own));
  return {
    isFirstHost: deployed.length === 0,
    isLastHost: deployed.length === otherHosts.length,
    hasMismatch: deployed.some((it) => it.hasMismatch),
  };
}

/** Skips the states of a newer `stateVersion`, which say nothing about this schema. */
async function firstMismatch(
  type: SessionType,
  sessions: readonly ListedSession[],
): Promise<Mismatch | undefined> {
  for (const stored of sessions.map(keyedStateOf)) {
    if (stored.stateVersion > type.stateVersion) continue;
    const mismatch = stored.stateVersion < type.stateVersion
      ? await mismatchAfterMigration(type, stored)
      : await mismatchAsStored(type, stored);
    if (mismatch !== undefined) return mismatch;
  }
  return undefined;
}

/** Checks what `migrate` makes of a state of an older `stateVersion`. */
async function mismatchAfterMigration(
  type: SessionType,
  stored: KeyedState,
): Promise<Mismatch | undefined> {
  const outcome = await upToDateState(type, stored).catch((error) => error);
  // Other errors come from `migrate`, and may quote a stored value, which health must not show.
  if (!(outcome instanceof SchemaMismatch)) return undefined;
  return { key: stored.key, problem: outcome.message, fields: [] };
}

/** Checks a state of this `stateVersion`. One that cannot be decoded is not the schema's fault. */
async function mismatchAsStored(
  type: SessionType,
  stored: KeyedState,
): Promise<Mismatch | undefined> {
  const schema = type.definition.session.state;
  const state = tryDecode(stored.state);
  if (state === undefined) return undefined;
  fillDefaults(schema, state);
  const paths = await invalidPaths(schema, state);
  if (paths.length === 0) return undefined;
  const fields = paths.map(([field = ""]) => String(field));
  return { key: stored.key, problem: describeMismatch(schema, state, paths[0]), fields };
}
