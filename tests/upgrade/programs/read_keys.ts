/** Opens folders that write_keys.ts filled, or restores their backups. */
import { backups } from "../../../core/contracts/backups.ts";
import type { Node } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";
import { startNode } from "./fixture_node.ts";
import {
  deliveryOf,
  flashes,
  hostKeyed,
  letter,
  lettersWith,
  loginsWith,
  longId,
  tasks,
  till,
} from "./keys.ts";
import { readEach } from "./read_each.ts";

const wait = { timeout: "60s" };
const logins = loginsWith({ expireAfter: "30m" });

async function finishRuns(node: Node): Promise<object> {
  const runOf = (id: string) => node.workflow(deliveryOf(2), id);
  await runOf("early").start({ parcels: 2 });
  for (const id of [longId, "newer"]) await runOf(id).signal("go", "reader");
  return {
    early: await runOf("early").result(wait),
    long: await runOf(longId).result(wait),
    newer: await runOf("newer").result(wait),
  };
}

/** A worker that lacks a field of the job's adder must leave the job to one that has it. */
async function finishJob(node: Node): Promise<string> {
  const queue = node.queue(lettersWith(letter));
  {
    await using _narrow = node.work(lettersWith(letter.omit({ stamp: true })), () => "narrow");
    await waitFor(
      "the narrow worker's decision",
      () => queue.get(longId),
      (job) => job?.state === "completed" || job?.unreadable !== undefined,
    );
  }
  node.work(lettersWith(letter), ({ text, stamp }) => `${text} ${stamp}`);
  return await queue.result(longId, wait);
}

await readEach(async (folder, backup) => {
  await using node = await startNode(folder, "a");
  await hostKeyed(node, "reader", [1, 2]);
  for (const table of [logins, flashes]) await node.host(table).whenReady();
  if (backup !== undefined) await node.get(backups).restore(() => [Deno.readFileSync(backup)]);
  const { items } = await node.table(tasks).index("byOwner", { owner: "ada" }).page(wait);
  return {
    repeat: await node.client(till).charge(5, { ...wait, idempotencyKey: "order-1" }),
    tasks: items.map((it) => it.key),
    hasLogin: await node.table(logins).get("ada") !== undefined,
    runs: await finishRuns(node),
    job: await finishJob(node),
  };
});
