/**
 * What the clock, randomness and races do in the body of one run. body_globals.ts installs the
 * wrappers.
 *
 * Every replay must see the same time at the same place. So the body's clock shows the end of the
 * latest step whose outcome it has got, or else the run's start, and stands still in between.
 */
import { MycnetError } from "../../../../core/mod.ts";
import type { BodyGlobals, Combinator, Combine } from "./body_globals.ts";
import { BodyPromise } from "./body_promise.ts";
import { probe } from "./probe.ts";
import type { Replay } from "./replay.ts";
import type { BodyOwner } from "./task.ts";

/** The clock is frozen during a turn, so a loop that waits for it would block the node. */
const maxClockReads = 1_000_000;

/** The globals of one replay. */
export class RecordedGlobals implements BodyGlobals {
  readonly #owner: BodyOwner;
  readonly #replay: Replay;
  #clockReads = { turn: -1, count: 0 };

  constructor(owner: BodyOwner, replay: Replay) {
    this.#owner = owner;
    this.#replay = replay;
  }

  now(): number {
    this.#countClockRead();
    const { continuedAt, startedAt } = this.#owner.record;
    const { endedAt = 0, name = "" } = this.#replay.latestStep ?? {};
    const time = Math.max(continuedAt ?? startedAt, endedAt);
    this.#replay.shownTime = time;
    return probe?.now?.(this.#owner, `@clock ${name}`, time) ?? time;
  }

  drewRandom(source: string): void {
    if (this.#replay.end !== undefined) return;
    const message = `${source} was called outside a step, and would differ in a replay; use ` +
      "run.random() or a step, or `detached` if the body does not use the value";
    this.#replay.fail(new MycnetError("invalid_argument", message));
  }

  combine(name: Combinator, members: unknown[], original: Combine): Promise<unknown> {
    const isRace = name === "race" || name === "any";
    return BodyPromise.combining(this.#replay.branches, members, original, isRace);
  }

  #countClockRead(): void {
    const { turn } = this.#replay;
    if (this.#clockReads.turn !== turn) this.#clockReads = { turn, count: 0 };
    this.#clockReads.count++;
    if (this.#clockReads.count <= maxClockReads) return;
    const message = "the body keeps reading the time, which stands still between two of its " +
      "steps; wait with run.sleep";
    const error = new MycnetError("invalid_argument", message);
    this.#replay.fail(error);
    throw error;
  }
}
