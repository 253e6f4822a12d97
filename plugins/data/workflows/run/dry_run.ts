/**
 * A replay on copies of a run's rows, to see which steps a changed body would reach. It runs no
 * step, and stores, sends and logs nothing.
 *
 * A step without a stored outcome can be given a made-up result, a placeholder, so that the body
 * goes on past it. renames.ts and ../check/ use this.
 */
import { isUnstored, type RunRecord, type StepRecord } from "../state/records.ts";
import { startBody } from "./api.ts";
import { type DryStep, Replay } from "./replay.ts";
import type { BodyOwner, Version } from "./task.ts";
import { createLogger } from "../../../../core/mod.ts";

/** A long replay lets other work run after this many turns. */
const turnsPerSlice = 256;
/** How often a body may use one placeholder. A loop over its fields would never end. */
const maxPlaceholderUses = 10_000;

const silentParts: BodyOwner["workflow"]["parts"] = {
  host: { log: createLogger(() => {}) },
  log: { say() {} },
};

/** A run with its steps. */
export interface StoredRun {
  readonly workflow: { readonly name: string };
  readonly store: { readonly time: number };
  readonly record: RunRecord;
  readonly steps: readonly StepRecord[];
}

/** Resolves when other work has had its turn. */
export type Pause = () => Promise<void>;

/** One dry execution of a body. */
export class DryRun implements BodyOwner, StoredRun {
  readonly workflow: BodyOwner["workflow"];
  readonly store: BodyOwner["store"];
  readonly record: RunRecord;
  readonly steps: DryStep[];
  readonly replay: Replay;
  readonly #pause: Pause;
  #turns = 0;

  constructor(run: StoredRun, version: Version, pause: Pause) {
    this.workflow = { name: run.workflow.name, parts: silentParts };
    this.store = { time: run.store.time };
    this.record = structuredClone(run.record);
    this.steps = run.steps.map((step) => ({ ...step }));
    this.replay = new Replay(version, this.steps, run.record.retriedAfter);
    this.#pause = pause;
  }

  block(reason: string): void {
    this.replay.mismatch ??= reason;
  }

  /** Runs the body until it has got all stored outcomes that it can reach. */
  async start(): Promise<void> {
    await startBody(this, this.replay, () => {});
    await this.#deliverOutcomes();
  }

  /** Returns the steps without an outcome that the body has reached since the last call. */
  takeOpenedSteps(): StepRecord[] {
    const opened = this.replay.opened.splice(0).map((it) => it.step);
    for (const step of opened) {
      if (!isUnstored(step)) continue;
      step.index = this.steps.length;
      this.steps.push(step);
    }
    return opened.filter((it) => it.endedAt === undefined);
  }

  /** Ends an open step with a made-up result, and lets the body go on. */
  async assume(step: DryStep, placeholder: unknown): Promise<void> {
    this.replay.hasPlaceholders = true;
    step.placeholder = this.#resultOf(step, placeholder);
    step.endedAt = this.store.time;
    this.replay.ended(step);
    await this.#deliverOutcomes();
  }

  /**
   * Returns a step's made-up result. Successive waits for several signals get each name in turn.
   */
  #resultOf({ kind, name, index }: StepRecord, placeholder: unknown): unknown {
    if (kind === "sleep" || placeholder === undefined) return undefined;
    const { signals, namesSignal } = this.replay.reached.get(name)?.spec ?? {};
    if (!namesSignal) return placeholder;
    return { name: signals![index % signals!.length], value: placeholder };
  }

  async #deliverOutcomes(): Promise<void> {
    for (let turn = this.replay.advance(); turn !== undefined; turn = this.replay.advance()) {
      await turn;
      this.#turns++;
      if (this.#turns % turnsPerSlice === 0) await this.#pause();
    }
  }
}

/**
 * Returns a value that most code can use without throwing. Its fields, its items and the results of
 * its methods are the value itself. It has one item, and as a number it is 1.
 */
export function anyValue(): unknown {
  let uses = 0;
  const value: unknown = new Proxy(() => {}, {
    apply: () => value,
    get(_target, key): unknown {
      uses++;
      if (uses > maxPlaceholderUses) throw new RangeError("a placeholder was used too often");
      // Otherwise `await` would take the value for a promise, and never end.
      if (key === "then") return undefined;
      if (key === Symbol.toPrimitive || key === "toJSON") return () => 1;
      if (key === Symbol.iterator) return () => [value].values();
      return value;
    },
  });
  return value;
}
