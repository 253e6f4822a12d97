/** The mutants that no test can catch, because they change no behaviour. */
import type { Mutant } from "./mutants.ts";

/** For each file, the reason by the change and the first line of the code. */
export const harmless: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  "protocols/raft/leadership.ts": {
    "delete return [];": "It only saves work: without reads, the rest returns no tickets either.",
  },
  "plugins/data/shards/transactions/shard_participant.ts": {
    "delete this.#locks.prepare(work.id);": "A wound has no effect on prepared work anyway.",
    "delete this.#locks.prepare(id);": "A wound has no effect on prepared work anyway.",
  },
  "plugins/communication/messaging/delivery/incoming_messages.ts": {
    "delete this.#guaranteed.clear();": "The channels are closed and empty, and their owner ends.",
    "delete state.scheduled = true;": "The further microtasks find nothing left to send.",
  },
};

/** Returns why a mutant is harmless, if that is known. */
export function whyHarmless({ path, change, code }: Mutant): string | undefined {
  return harmless[path]?.[`${change} ${code}`];
}
