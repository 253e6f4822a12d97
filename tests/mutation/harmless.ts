/** The mutants that no test can catch, because they change no behaviour. */
import type { Mutant } from "./mutants.ts";

const fastPath = "It only saves work: the code after it has the same result.";

/** For each file, the reason by the `change` and `code` of the mutant. */
export const harmless: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  "protocols/raft/leadership.ts": {
    "delete if (this.#reads.length === 0) return [];": fastPath,
  },
  "protocols/pages/sender.ts": {
    "delete if (memory[page * pageBytes] !== 0) return false;": fastPath,
  },
  "protocols/policy/patterns.ts": {
    'delete if (pattern === "*") return () => true;': fastPath,
  },
  "plugins/data/replication_log/shard/shard.ts": {
    "delete if (log.base === this.#applied && !this.#retainsEntries) return;": fastPath,
    "delete if (!usedBudgets && !this.#retainsEntries) return;": fastPath,
  },
  "plugins/data/shards/transactions/shard_participant.ts": {
    "delete this.#locks.prepare(work.id);": "A wound has no effect on prepared work anyway.",
    "delete this.#locks.prepare(id);": "A wound has no effect on prepared work anyway.",
  },
  "plugins/communication/messaging/delivery/incoming_messages.ts": {
    "delete this.#guaranteed.clear();": "The channels are closed and empty, and their owner ends.",
    "delete state.scheduled = true;": "The further microtasks find nothing left to send.",
    "delete if (state.scheduled) return;": "The further microtasks find nothing left to send.",
  },
};

/** Returns why a mutant is harmless, if that is known. */
export function whyHarmless({ path, change, code }: Mutant): string | undefined {
  return harmless[path]?.[`${change} ${code}`];
}
