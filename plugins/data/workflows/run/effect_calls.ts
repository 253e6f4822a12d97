/**
 * The methods of `run` that create no step: `cancel`, `setStatus`, `emit`, and a signal's `reply`
 * and `refuse`. They check their arguments, and note their effects for the run to carry out
 * (effects.ts).
 */
import { shorten } from "@mycnet/protocols/text";
import { didYouMean, invalidOption } from "../../../../core/mod.ts";
import type { RunRecord } from "../state/records.ts";
import { encodeParsed, encodePublished, replySchema } from "../state/values.ts";
import { encodeEvent } from "./publishing.ts";
import type { Replay } from "./replay.ts";

const maxReasonLength = 1000;

/** The calls of one replay. */
export class EffectCalls {
  readonly #replay: Replay;
  readonly #publishedTurn: number;
  readonly #redoneTurns: ReadonlySet<number>;

  /** @param run as it is when the replay starts. */
  constructor(replay: Replay, { publishedTurn = -Infinity, redoneTurns }: RunRecord) {
    this.#replay = replay;
    this.#redoneTurns = new Set(redoneTurns);
    this.#publishedTurn = publishedTurn;
  }

  cancel(name: string): void {
    const { reached, effects } = this.#replay;
    const task = reached.get(name);
    if (task === undefined) {
      const hint = didYouMean(`${name}`, [...reached.keys()].slice(-100));
      throw invalidOption(
        "run.cancel",
        `the body has started no step ${JSON.stringify(name)}${hint}`,
      );
    }
    if (task.step.endedAt !== undefined || task.isCancelledByBody) return;
    task.isCancelledByBody = true;
    effects.cancelled.push(task);
  }

  setStatus(status: unknown): void {
    const { effects, version } = this.#replay;
    effects.status = encodePublished(version.definition, "status", status);
  }

  emit(event: unknown): void {
    const { effects, version, turn } = this.#replay;
    if (this.#isNewTurn) effects.addEvent(turn, encodeEvent(version.definition, event));
  }

  /** @param ticket undefined if the sender waits for no reply. */
  reply(signal: string, ticket: string | undefined, reply: unknown): void {
    const { effects, version } = this.#replay;
    const schema = replySchema(version.definition, signal);
    const value = encodeParsed(schema, reply, () => `the reply to "${signal}"`);
    if (ticket !== undefined) effects.replies.push({ ticket, value });
  }

  refuse(ticket: string | undefined, reason: string): void {
    if (typeof reason !== "string") throw invalidOption("refuse", "the reason must be a string");
    const refusal = shorten(reason, maxReasonLength);
    if (ticket !== undefined) this.#replay.effects.replies.push({ ticket, refusal });
  }

  /**
   * True if the events of the body's current turn are not stored yet. They are if an earlier
   * execution has published the turn, or if it follows a step that a deploy has added at a place
   * that the run had passed. A retry makes the turns of undone steps new again.
   */
  get #isNewTurn(): boolean {
    const { turn, followsAddition } = this.#replay;
    if (this.#redoneTurns.has(turn)) return true;
    return turn > this.#publishedTurn && !followsAddition;
  }
}
