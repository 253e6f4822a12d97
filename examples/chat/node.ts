/** One of the nodes that main.ts starts. It hosts rooms, and runs a gateway for the page. */
import { createNode } from "@mycnet/runtime";
import { coordination, publicGateway, replicationLog } from "@mycnet/runtime/plugin";
import { setTimeout as sleep } from "node:timers/promises";
import { room } from "./room.ts";

const [id, origin, ...seeds] = Deno.args;
const anyPort = { bindAddress: "127.0.0.1:0" };

const node = await createNode({
  config: false,
  node: { id, ...anyPort },
  plugins: {
    static: { seeds },
    admin: anyPort,
    "public-gateway": { ...anyPort, services: ["room"], anonymous: ["room"], origins: [origin] },
  },
});
node.host(room, {
  create: () => ({ messages: 0 }),
  say: (message, { state, publish }) => publish({ ...message, number: ++state.messages, node: id }),
}, { authorize: () => true }); // Anyone may read and write in every room.

/** Reports when the Raft group has three voters, and every shard has two backups. */
async function reportReady(): Promise<void> {
  for (;; await sleep(200, undefined, { ref: false })) {
    const group = await node.get(coordination).status().catch(() => undefined);
    const [log] = await node.get(replicationLog).status().catch(() => []);
    const backups = log?.shards.map(({ copies }) => copies.filter((it) => it.role === "backup"));
    if (group?.spare === 1 && backups?.every((it) => it.length === 2)) break;
  }
  console.log("ready");
}

console.log(`${node.addresses[0]} ${node.get(publicGateway).address}`);
void reportReady();
await Deno.stdin.readable.pipeTo(new WritableStream()); // It ends when main.ts does.
Deno.exit();
