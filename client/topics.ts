/** Follows a topic that a node serves. */
import { reportGap } from "./resume.ts";
import type { CallOptions } from "./types.ts";

/** An item of the stream. Each connection begins with `start`. */
interface Item {
  readonly type: "start" | "value" | "gap";
  readonly params?: unknown;
  readonly value?: unknown;
}

/** Returns the values among a topic's items. A topic keeps nothing, so a new start is a gap. */
export function topicValues(
  items: AsyncIterator<unknown>,
  options: CallOptions,
): AsyncIterator<unknown> {
  let hasStarted = false;
  async function* values(): AsyncGenerator<unknown> {
    for await (const item of { [Symbol.asyncIterator]: () => items }) {
      const { type, params, value } = item as Item;
      if (type === "value") yield { params, value };
      else if (hasStarted) await reportGap(options);
      hasStarted = true;
    }
  }
  const all = values();
  // A generator would notice only at its next item that it is left.
  return { next: () => all.next(), return: () => items.return!() };
}
