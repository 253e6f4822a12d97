/** What the indexes of a hosted session type share on this node. */
import { hash } from "node:crypto";
import { backOff, MycnetError, textOf, withoutCallContext } from "../../../../core/mod.ts";
import { Semaphore } from "../../../shared/collections/semaphore.ts";
import type { SessionType } from "../handlers/session_type.ts";
import { coordinate } from "./coordinator.ts";
import type { IndexDependencies } from "./primary_indexes.ts";
import { needsProjection, projectionsFormat } from "./projections.ts";
import type { IndexHosts, OpenHosts } from "./requests.ts";
import { indexesFormat, type IndexSpec, labelOf, specsOf } from "./spec.ts";
import { Watchers } from "./watchers.ts";

const retries = { initial: 10, cap: 1000, least: 0.5 };
const requestMs = 10_000;
/** One step can use the CPU while the other waits for its commit. */
const concurrentSteps = 2;
const secretBytes = 18;
const codeLength = 12;

/** Runs the coordinator while there is work for it, and holds the type's watchers. */
export class TypeIndexes implements IndexDependencies, Disposable {
  readonly watchers: Watchers;
  readonly open: OpenHosts;
  readonly steps: Semaphore = new Semaphore(concurrentSteps);
  readonly declared: readonly IndexSpec[];
  /** See `ProjectionSource.code`. */
  readonly code: string;
  readonly type: SessionType;
  readonly #stopped = new AbortController();
  #secret: string | undefined;
  #isRunning = false;
  #isDue = false;
  /** The format for which the work has started. */
  #format = 0;
  #isAnnounced = false;

  constructor(type: SessionType, open: OpenHosts) {
    this.type = type;
    this.open = open;
    this.code = hash("sha256", type.migrateSource, "base64url").slice(0, codeLength);
    this.declared = specsOf(type.definition);
    this.watchers = new Watchers(type.host);
  }

  /** The shards of one host share a secret, so that a query hashes its term only a few times. */
  readonly secret = (): string => {
    this.#secret ??= this.type.host.randomBytes(secretBytes).toBase64();
    return this.#secret;
  };

  /** Spreads the declared indexes, once the cluster's format allows. Returns true for a new format. */
  startIfDue(): boolean {
    const format = this.type.format();
    if (format <= this.#format || format < indexesFormat) return false;
    this.#format = format;
    if (format < projectionsFormat && this.declared.some((it) => it.stateVersion > 1)) {
      this.type.host.log.warn(
        "Until the upgrade is finalized, raising the stateVersion of a type with an index stores " +
          "all its sessions migrated, which a rollback cannot undo.",
        { type: this.type.name, remedy: "Run `mycnet upgrade finalize` first." },
      );
    }
    if (this.declared.length > 0) this.coordinate();
    return true;
  }

  coordinate(): void {
    this.#isDue = true;
    if (!this.#isRunning) void withoutCallContext(() => this.#run());
  }

  [Symbol.dispose](): void {
    this.#stopped.abort();
    this.watchers[Symbol.dispose]();
  }

  /** Tells the shards once that this host can convert states for its indexes. */
  async #announce(hosts: IndexHosts): Promise<void> {
    const specs = this.declared.filter(needsProjection);
    if (this.#isAnnounced || specs.length === 0 || this.#format < projectionsFormat) return;
    await hosts.askHosts(hosts.all, "announce", () => ({ specs, code: this.code }));
    this.#isAnnounced = true;
  }

  async #run(): Promise<void> {
    const { host, name } = this.type;
    const { signal } = this.#stopped;
    this.#isRunning = true;
    for (let waits = 0; this.#isDue && !signal.aborted; waits++) {
      await backOff(host, retries, waits, signal);
      this.#isDue = false;
      try {
        const hosts = await this.open({ timeoutMs: requestMs, signal });
        const isDone = await coordinate(hosts, this.declared);
        await this.#announce(hosts);
        this.#isDue ||= !isDone;
      } catch (error) {
        // The shards report why they do not answer, and queries what the indexes wait for.
        this.#isDue = true;
        host.log.debug("Could not complete the indexes; retrying.", {
          type: name,
          error: textOf(error),
        });
      }
    }
    this.#isRunning = false;
  }
}

/** Returns why an index must not be on a disk that has a state key, if it must not. */
export function plaintextProblem(type: string, spec: IndexSpec): string | undefined {
  if (spec.orderBy === undefined || spec.plaintextOrder) return undefined;
  return `${labelOf(type, spec)} stores the values of "${spec.orderBy}" unencrypted`;
}

/** @throws `config_invalid` if a declared index would defeat the state key. */
export function checkEncryptable({ name, definition }: SessionType): void {
  const problem = specsOf(definition).map((it) => plaintextProblem(name, it)).find(Boolean);
  if (problem === undefined) return;
  throw new MycnetError("config_invalid", `this node has a state key, but ${problem}`, {
    remedy: "Accept that with plaintextOrder: true in the index, or remove its orderBy.",
  });
}
