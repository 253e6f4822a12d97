/**
 * The indexes of one session type on one host. It holds what the type's shards share here, and runs
 * the coordinator (coordinator.ts) until all shards have the declared indexes.
 */
import { backOff, MycnetError, textOf, withoutCallContext } from "../../../../core/mod.ts";
import { Semaphore } from "../../../shared/collections/semaphore.ts";
import type { SessionType } from "../handlers/session_type.ts";
import type { SessionPrimary } from "../primary/session_runner.ts";
import type { HostedFeature, TypeContext } from "../../shards/primary/feature.ts";
import type { HostFacts } from "../../shards/requests/requests.ts";
import { coordinate } from "./coordinator.ts";
import { type IndexDependencies, type IndexedPrimary, PrimaryIndexes } from "./primary_indexes.ts";
import { needsProjection } from "./projections.ts";
import type { IndexHosts, OpenHosts } from "./requests.ts";
import { type IndexSpec, plaintextProblem, specsOf } from "./spec.ts";
import { Watchers } from "./watchers.ts";

const retries = { initial: 10, cap: 1000, least: 0.5 };
const requestMs = 10_000;
/** One step can use the CPU while the other waits for its commit. */
const concurrentSteps = 2;
const secretBytes = 18;

/** Runs the coordinator while there is work for it, and holds the type's watchers. */
export class TypeIndexes implements IndexDependencies, HostedFeature<IndexedPrimary> {
  readonly watchers: Watchers;
  readonly open: OpenHosts;
  readonly steps: Semaphore = new Semaphore(concurrentSteps);
  readonly declared: readonly IndexSpec[];
  readonly isEncrypted: boolean;
  readonly type: SessionType;
  readonly #isPlaced: () => boolean;
  readonly #stopped = new AbortController();
  #secret: string | undefined;
  /** True once the type is known to have shards. */
  #hasShards = false;
  /** True once the shards know that this host can convert states. */
  #isAnnounced = false;
  #isCoordinating = false;
  /** True if the coordinator has to run once more. */
  #isDue = false;

  constructor(type: SessionType, context: TypeContext<IndexedPrimary>, open: OpenHosts) {
    if (context.isEncrypted) checkEncryptable(type);
    this.type = type;
    this.open = open;
    this.isEncrypted = context.isEncrypted;
    this.#isPlaced = context.isPlaced;
    this.declared = specsOf(type.definition);
    this.watchers = new Watchers(type.host);
  }

  /** The shards of one host share a secret, so that a query hashes its term only a few times. */
  readonly secret = (): string => {
    this.#secret ??= this.type.host.randomBytes(secretBytes).toBase64();
    return this.#secret;
  };

  get facts(): Partial<HostFacts> {
    return { indexes: this.declared.map((it) => it.signature) };
  }

  lead(primary: SessionPrimary): IndexedPrimary {
    return { ...primary, indexes: primary.term.add(new PrimaryIndexes(primary, this)) };
  }

  /** Spreads the declared indexes once the type has shards. */
  review(): void {
    if (this.#hasShards || !this.#isPlaced()) return;
    this.#hasShards = true;
    if (this.declared.length > 0) this.coordinate();
  }

  /** Has the coordinator run, or run once more if it is running. */
  coordinate(): void {
    this.#isDue = true;
    if (!this.#isCoordinating) void withoutCallContext(() => this.#run());
  }

  [Symbol.dispose](): void {
    this.#stopped.abort();
    this.watchers[Symbol.dispose]();
  }

  /** Tells the shards once that this host can convert states for its indexes. */
  async #announce(hosts: IndexHosts): Promise<void> {
    const specs = this.declared.filter(needsProjection);
    if (this.#isAnnounced || specs.length === 0) return;
    await hosts.askHosts(hosts.all, "announce", () => ({ specs, code: this.type.migrateHash }));
    this.#isAnnounced = true;
  }

  async #run(): Promise<void> {
    const { host, name } = this.type;
    const { signal } = this.#stopped;
    this.#isCoordinating = true;
    for (let waits = 0; this.#isDue && !signal.aborted; waits++) {
      await backOff(host, retries, waits, signal);
      this.#isDue = false;
      try {
        const hosts = await this.open({ timeoutMs: requestMs, signal });
        const isDone = await coordinate(hosts, this.declared);
        await this.#announce(hosts);
        this.#isDue ||= !isDone;
      } catch (error) {
        // Debug is enough: health names a shard that is down, and queries say what they wait for.
        this.#isDue = true;
        host.log.debug("Could not complete the indexes; retrying.", {
          type: name,
          error: textOf(error),
        });
      }
    }
    this.#isCoordinating = false;
  }
}

/** @throws `config_invalid` if a declared index would defeat the state key. */
function checkEncryptable({ name, definition }: SessionType): void {
  const problem = specsOf(definition).map((it) => plaintextProblem(name, it)).find(Boolean);
  if (problem === undefined) return;
  throw new MycnetError("config_invalid", `this node has a state key, but ${problem}`, {
    remedy: "Accept that with plaintextOrder: true in the index, or remove its orderBy.",
  });
}
