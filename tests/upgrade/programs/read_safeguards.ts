/** Opens folders that write_safeguards.ts filled. */
import { virtualMachines } from "../../../core/contracts/vm.ts";
import { codeOf, type Node, type PrimaryRegion } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";
import { askAdmin } from "./admin.ts";
import { startNode } from "./fixture_node.ts";
import {
  hostHeap,
  hostTables,
  memoryPlugins,
  notes,
  passes,
  reasonLike,
  setMinute,
} from "./safeguards.ts";
import { readEach } from "./read_each.ts";

/** The lives end at minutes 50 and 70. Counted from the updates, they would end at 70 and 110. */
async function readPasses(node: Node): Promise<object> {
  const table = node.table(passes);
  const atMinute60 = await table.getMany(["early", "late"]);
  await table.update("late", { uses: 1 });
  setMinute(71);
  return { atMinute60, atMinute71: await table.getMany(["early", "late"]) };
}

async function readHeap(node: Node): Promise<object> {
  let otherBuildRan = false;
  {
    await using _otherBuild = hostHeap(node, "b", () => void (otherBuildRan = true));
    await waitFor(
      "the refusal of another build",
      () => otherBuildRan || reasonLike(node, /has the heap of the build/) !== undefined,
    );
  }
  const region = await new Promise<PrimaryRegion>((resolve) => hostHeap(node, "a", resolve));
  const memory = new WebAssembly.Memory({ initial: 1 });
  region.attach(memory);
  return { otherBuildRan, end: [...new Uint8Array(memory.buffer).subarray(-3)] };
}

async function readGuests(node: Node): Promise<object> {
  const guests = node.get(virtualMachines);
  const listed: string[] = [];
  const namesakes: unknown[] = [];
  for (const { name, inactive, primary } of await guests.list()) {
    listed.push(`${name} is ${inactive} on ${primary}`);
    namesakes.push(await guests.run({ name, image: "other.raw" }).catch(codeOf));
  }
  await guests.remove("web");
  return { listed, namesakes, afterRemoval: (await guests.list()).map((it) => it.name) };
}

async function readConsumer(folder: string, node: Node): Promise<object> {
  const handled: string[] = [];
  await using _consumer = node.follow(notes, "copy", (changes) => {
    for (const { key, cause } of changes) handled.push(`${key} by ${cause?.kind ?? "listing"}`);
  });
  await waitFor(
    "the parked change",
    () => handled.length > 0 || reasonLike(node, /retry-consumer/) !== undefined,
  );
  const beforeRetry = [...handled];
  const path = "sessions/note/consumer/retry?name=copy";
  const { wasParked } = await (await askAdmin(folder, node, path, { method: "POST" })).json();
  await waitFor("the retried change", () => handled.length > 0);
  return { beforeRetry, wasParked, afterRetry: handled };
}

// One at a time, because each moves the clock.
await readEach(async (folder) => {
  setMinute(60);
  await using node = await startNode(folder, "a", memoryPlugins);
  await hostTables(node);
  return {
    guests: await readGuests(node),
    heap: await readHeap(node),
    consumer: await readConsumer(folder, node),
    passes: await readPasses(node),
  };
}, 1);
