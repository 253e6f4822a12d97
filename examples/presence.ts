/**
 * Shows on one node who is in a room on another.
 *
 *   deno run -A examples/presence.ts
 */
import { createTestCluster } from "@mycnet/runtime/testing";
import { z } from "zod";

await using cluster = await createTestCluster(2);
const [oak, elm] = cluster.nodes;
const status = z.enum(["reading", "typing"]);

// A server would track a user when a socket opens, and dispose of the entry when it closes.
using ada = await elm.presence("room:lobby", status).track("ada", "reading");

for await (const { joined, updated, left } of oak.presence("room:lobby", status).watch()) {
  for (const { key, value } of joined) console.log(`${key} joins, ${value}`);
  for (const { key, value } of updated) console.log(`${key} is ${value}`);
  for (const { key } of left) console.log(`${key} has left`);

  if (joined.length > 0) await ada.update("typing");
  if (updated.length > 0) await elm.stop(); // Its entries end with it.
  if (left.length > 0) break;
}
