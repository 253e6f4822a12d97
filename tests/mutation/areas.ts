/** The code that decides safety, from which mutants are drawn. */

function filesIn(folder: string, names: readonly string[]): string[] {
  return names.map((name) => `${folder}/${name}.ts`);
}

/** The source files of each area. */
export const areas: Readonly<Record<string, readonly string[]>> = {
  "Raft": filesIn("protocols/raft", [
    "contradiction",
    "leadership",
    "log",
    "machine",
    "membership",
    "restart_guard",
  ]),
  "shard replication": [
    ...filesIn("protocols/replication", ["copy", "primary"]),
    ...filesIn("plugins/data/replication_log/shard", ["shard", "term"]),
  ],
  "local reads": [
    "protocols/replication/read_leases.ts",
    ...filesIn("plugins/data/replication_log/reads", ["local_reads", "waiting_reads"]),
    "plugins/data/shards/reads/copy_reader.ts",
  ],
  "delivery": [
    "protocols/delivery/delivery.ts",
    ...filesIn("plugins/communication/messaging/delivery", [
      "guaranteed_channel",
      "incoming_messages",
    ]),
  ],
  "two-phase commit": [
    ...filesIn("protocols/transactions", ["locks", "recovery"]),
    ...filesIn("plugins/data/transactions", ["commit", "one_phase_commit", "shard_commits"]),
    ...filesIn("plugins/data/shards/transactions", [
      "pending_outcomes",
      "prepared_store",
      "shard_locks",
      "shard_participant",
    ]),
  ],
  "unique claims": filesIn("plugins/data/sessions/indexes", [
    "claim_updates",
    "claims",
    "unique_terms",
  ]),
  "resharding": filesIn("plugins/data/sessions/reshard", [
    "copy",
    "reopener",
    "run",
    "shard_steps",
  ]),
  "region commits": [
    ...filesIn("protocols/pages", ["receiver", "record", "sender"]),
    ...filesIn("plugins/memory/replication", ["leadership", "unsent_pages", "update_queue"]),
  ],
  "policy": filesIn("protocols/policy", ["patterns", "permissions", "rules"]),
};
