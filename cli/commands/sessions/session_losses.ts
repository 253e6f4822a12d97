/** Shows what shards have lost, for `mycnet sessions accept-loss` and `mycnet sessions losses`. */
import { type Host, textOf } from "../../../core/mod.ts";
import type { ShardLoss } from "../../../plugins/data/shards/requests/requests.ts";
import type { AdminClient } from "../../admin_client.ts";
import { type Output, printable } from "../../output.ts";

/** How often, and how far apart in ms, `accept-loss` asks whether the repairs have finished. */
const polls = { times: 120, pauseMs: 500 };

const summaries: Readonly<Record<ShardLoss["state"], string>> = {
  none: "has no report, because it has lost nothing, is in memory, or was restarted by release 4",
  unknown: "has given no report",
  repairing: "is still being repaired",
  empty: "has restarted empty. All that it held is lost, and the names cannot be known",
  repaired: "has restarted from an older or damaged copy, and is consistent again",
};

/** Returns the reports of all shards of a type, or of one. */
export async function readLosses(
  client: AdminClient,
  type: string,
  shard: number | undefined,
): Promise<ShardLoss[]> {
  const { losses } = await client.call("GET /api/v1/sessions/:type/losses", {
    params: { type },
    query: { shard },
  });
  return losses;
}

/** Waits a while for the repairs of some shards. It never throws, since their loss is accepted. */
export async function awaitLosses(
  host: Pick<Host, "sleep">,
  client: AdminClient,
  type: string,
  shards: readonly number[],
): Promise<ShardLoss[]> {
  try {
    for (let poll = 1;; poll++) {
      const all = await readLosses(client, type, shards.length === 1 ? shards[0] : undefined);
      const losses = all.filter((it) => shards.includes(it.shard));
      if (poll === polls.times || losses.every((it) => it.state !== "repairing")) return losses;
      await host.sleep(polls.pauseMs);
    }
  } catch (error) {
    const reason = textOf(error);
    return shards.map((shard) => ({ shard, state: "unknown", reason, lost: [], hasMore: false }));
  }
}

/** Prints reports. */
export function showLosses(out: Output, type: string, losses: readonly ShardLoss[]): void {
  for (const { shard, state, reason, lost, hasMore } of losses) {
    out.line(printable(`Shard ${shard} ${summaries[state]}${reason ? `: ${reason}` : ""}.`));
    for (const text of lost) out.line(printable(`  Lost: ${text}`));
    if (hasMore) out.line("  The log of the node that repaired it names more.");
  }
  if (losses.some((it) => it.state === "repaired")) {
    out.line("Changes that were newer than the copy are lost too, and cannot be named.");
    out.line("Timers, jobs and steps that had run since then run again.");
    out.line("A workflow's run becomes stuck before its next transaction, until you retry it.");
  }
  if (losses.some((it) => it.state === "repairing" || it.state === "unknown")) {
    out.line(printable(`Ask again with \`mycnet sessions losses ${type}\`.`));
  }
}
