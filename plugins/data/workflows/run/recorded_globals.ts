/** What the clock, randomness and races mean in the body of one run. See body_globals.ts. */
import { MycnetError } from "../../../../core/mod.ts";
import type { BodyGlobals, Combinator, Combine } from "./body_globals.ts";
import { probe } from "./probe.ts";
import type { Replay } from "./replay.ts";
import type { BodyOwner } from "./task.ts";
import { WaitPromise } from "./wait_promise.ts";

/** The clock stands still during a turn, so a loop that waits for it would block the node. */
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
    return probe?.now?.(this.#owner, `@clock ${name}`, time) ?? time;
  }

  drewRandom(source: string): void {
    if (this.#replay.end !== undefined) return;
    const message = `${source} was called outside a step, and would differ in a replay; use ` +
      "run.random() or a step, or `detached` if the body does not use the value";
    this.#replay.fail(new MycnetError("invalid_argument", message));
  }

  combine(name: Combinator, members: unknown[], original: Combine): Promise<unknown> {
    const waits = members.filter((it) => it instanceof WaitPromise);
    const decide = (hasLosers: boolean): void => {
      consumer?.decide();
      if (hasLosers) this.#replay.branches.endRace(members.filter(isPlainPromise));
    };
    const plain = original(members.map((it) => it instanceof WaitPromise ? it.plain : it));
    const decided = plain.then((value) => {
      decide(name === "race" || name === "any");
      return value;
    }, (error) => {
      decide(true);
      throw error;
    });
    const consumer = waits.length > 0 ? WaitPromise.consumerOf(waits, decided) : undefined;
    return consumer ?? decided;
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

function isPlainPromise(value: unknown): value is Promise<unknown> {
  return value instanceof Promise && !(value instanceof WaitPromise);
}
