/** What the indexes of a hosted session type share on this node. */
import { textOf } from "@mycnet/protocols/text";
import { MycnetError } from "../../../../core/kernel/errors.ts";
import { withoutCallContext } from "../../../../core/kit/call_context.ts";
import { backOff } from "../../../../core/kit/time.ts";
import { Semaphore } from "../host/semaphore.ts";
import type { SessionType } from "../host/session_type.ts";
import { coordinate } from "./coordinator.ts";
import type { IndexDependencies } from "./primary_indexes.ts";
import type { OpenHosts } from "./requests.ts";
import { indexesFormat, type IndexSpec, labelOf, specsOf } from "./spec.ts";
import { Watchers } from "./watchers.ts";

const retries = { initial: 10, cap: 1000, least: 0.5 };
const requestMs = 10_000;
/** One step can use the CPU while the other waits for its commit. */
const concurrentSteps = 2;
const secretBytes = 18;

/** Runs the coordinator while there is work for it, and holds the type's watchers. */
export class TypeIndexes implements IndexDependencies, Disposable {
  readonly watchers: Watchers;
  readonly open: OpenHosts;
  readonly steps: Semaphore = new Semaphore(concurrentSteps);
  readonly declared: readonly IndexSpec[];
  readonly #type: SessionType;
  readonly #stopped = new AbortController();
  #secret: string | undefined;
  #isRunning = false;
  #isDue = false;
  #hasStarted = false;

  constructor(type: SessionType, open: OpenHosts) {
    this.#type = type;
    this.open = open;
    this.declared = specsOf(type.definition);
    this.watchers = new Watchers(type.host);
  }

  /** The shards of one host share a secret, so that a query hashes its term only a few times. */
  readonly secret = (): string => {
    this.#secret ??= this.#type.host.randomBytes(secretBytes).toBase64();
    return this.#secret;
  };

  /** Spreads the declared indexes, once the cluster's format allows. Returns true the first time. */
  startIfDue(): boolean {
    if (this.#hasStarted || this.#type.format() < indexesFormat) return false;
    this.#hasStarted = true;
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

  async #run(): Promise<void> {
    const { host, name } = this.#type;
    const { signal } = this.#stopped;
    this.#isRunning = true;
    for (let waits = 0; this.#isDue && !signal.aborted; waits++) {
      await backOff(host, retries, waits, signal);
      this.#isDue = false;
      try {
        const isDone = await coordinate(
          await this.open({ timeoutMs: requestMs, signal }),
          this.declared,
        );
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
