/**
 * Fills a folder of bootstrap.ts with a claimed idempotency key, long ids, a signal without its run,
 * an unparsed start, a job's fields, an index entry without its ordered field, and an expiry rule.
 * It writes `keys.backup`, and exits without a stop.
 */
import { backups } from "../../../core/contracts/backups.ts";
import { waitFor } from "../../harness/wait.ts";
import { setClock, startNode, writtenAt } from "./fixture_node.ts";
import {
  courier,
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

const [folder] = Deno.args;
const wait = { timeout: "60s" };
Error.stackTraceLimit = 0; // Failures are stored with their stacks, which name this machine's paths.
setClock(writtenAt);
{
  await using node = await startNode(folder, "a");
  await hostKeyed(node, "writer", [1]);
  await node.host(loginsWith({})).whenReady();
  await node.table(loginsWith({})).put("ada", { user: "ada" });
  await node.client(till).charge(5, { ...wait, idempotencyKey: "order-1" });
  await node.table(tasks).put("open", { owner: "ada" });
  await node.table(tasks).put("urgent", { owner: "ada", due: 1 });
  await node.session(courier, "early").signal("writer");
}

const node = await startNode(folder, "a");
await hostKeyed(node, "writer", [1]);
const logins = loginsWith({ expireAfter: "30m" });
await node.host(logins).whenReady();
// A rule is stored once the node trusts its clock, as is shown by the later rule of another table.
await node.host(flashes).whenReady();
await node.table(flashes).put("one", {});
await waitFor("an expiry", async () => await node.table(flashes).count() === 0);
await node.queue(lettersWith(letter)).add({ text: "hello", stamp: 2 }, { id: longId, key: longId });
await node.workflow(deliveryOf(1), longId).start({ parcels: 1 });
const newer = await node.workflow(deliveryOf(2), "newer").start({});
await waitFor("the blocked run", newer.get, (it) => it?.state === "blocked");
await Deno.writeFile(`${folder}/keys.backup`, ReadableStream.from(node.get(backups).take()));
Deno.exit(0);
