/** Checks that what one process sends to another arrives in order, and at most once. */
import { z } from "zod";
import type { Node } from "../../../mod.ts";
import type { Life } from "./life.ts";

/** A message or a published value. `number` rises with each one that its process sends. */
export const numbered = z.object({ id: z.string(), process: z.int(), number: z.int() });
type Numbered = z.output<typeof numbered>;

export class Arrivals {
  readonly #processes = new WeakMap<Node, number>();
  /** For each receiving process, the latest number from each sending one. */
  readonly #latest = new WeakMap<Node, Map<number, number>>();
  readonly #ids = new WeakMap<Node, Set<string>>();
  #count = 0;

  constructor(readonly life: Life, readonly what: string) {}

  /** Returns what a node is to send next. Send it before the next `await`. */
  next(sender: Node, id: string): Numbered {
    const number = ++this.#count;
    return { id, process: this.#processes.getOrInsert(sender, number), number };
  }

  /** Call this from the handler. */
  note(receiver: Node, { id, process, number }: Numbered): void {
    const latest = this.#latest.getOrInsert(receiver, new Map());
    if (number <= (latest.get(process) ?? 0)) {
      this.life.sim.fail(`${this.what} ${id} has reached ${receiver.id} twice or out of order`);
    }
    latest.set(process, number);
    this.#ids.getOrInsert(receiver, new Set()).add(id);
  }

  has(receiver: Node, id: string): boolean {
    return this.#ids.get(receiver)?.has(id) ?? false;
  }
}
