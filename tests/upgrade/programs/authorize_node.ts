/**
 * A host of rooms, or a worker with a gateway. Its arguments are its configuration file, and `rule`
 * for an `authorize` function. A line of input removes a member.
 */
import { createInterface } from "node:readline";
import process from "node:process";
import { z } from "zod";
import { createNode, defineService, defineSession } from "../../../mod.ts";
import { publicGateway } from "../../../plugin.ts";

const methods = { say: { input: z.string(), output: z.void() } };
const desk = defineService("desk", { version: 1, methods });
const room = defineSession("room", {
  version: 1,
  shards: 1,
  state: z.null(),
  events: z.string(),
  methods,
});

const node = await createNode({ config: Deno.args[0] });
const members = new Set(["ada"]);
let checks = 0;
let address: string | undefined;
if (node.self.type === "sclerotia") {
  const isMember = ({ client }: { client: { name: string } }): boolean => {
    console.log(JSON.stringify({ event: `check ${++checks}` }));
    return members.has(client.name);
  };
  const options = Deno.args[1] === "rule" ? { authorize: isMember } : {};
  node.serve(desk, { say: () => node.session(room, "lobby").say("nested") }, options);
  node.host(room, { create: () => null, say: (text, { publish }) => publish(text) }, options);
} else {
  node.get(publicGateway).use(({ headers }) => ({ name: headers.get("x-user")! }));
  address = node.get(publicGateway).address;
}
console.log(JSON.stringify({ event: "started", address }));
for await (const name of createInterface({ input: process.stdin })) members.delete(name);
await node.stop();
