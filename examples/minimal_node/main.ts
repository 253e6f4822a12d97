/**
 * A node without the default plugins serves and calls beside a default node.
 *
 *   deno run -A examples/minimal_node/main.ts
 *
 * To see its plugins without starting it:
 *
 *   deno run -A mod.ts plugins --config examples/minimal_node/mycnet.jsonc
 */
import { createNode, defineService, type MycnetError } from "@mycnet/runtime";
import { z } from "zod";
import { temporaryKeys } from "../temporary_keys.ts";
import { nameServer } from "./name_server.ts";

const greeterOf = (node: string) =>
  defineService(`greeter-${node}`, {
    version: 1,
    methods: { hello: { input: z.string(), output: z.string() } },
  });

using keys = await temporaryKeys("usual", "minimal");
const anyPort = { bindAddress: "127.0.0.1:0" };
const common = { ...anyPort, stateDir: `${keys.folder}/.mycnet` };

await using usual = await createNode({
  config: false,
  node: { ...common, id: "usual" },
  plugins: { admin: anyPort },
});

// Both nodes share this machine, so the file's `dns` gets another port and name server.
using dns = await nameServer();
const port = Number(usual.addresses[0].split(":").at(-1));
await using minimal = await createNode({
  config: `${import.meta.dirname}/mycnet.jsonc`,
  watch: false,
  node: { ...common, id: "minimal" },
  plugins: { dns: { name: "cluster.example", port, servers: [dns.address] } },
});

for (const node of [usual, minimal]) {
  node.serve(greeterOf(node.id), { hello: (name) => `${node.id} greets ${name}` });
}
console.log(await usual.client(greeterOf("minimal")).hello("usual"));
console.log(await minimal.client(greeterOf("usual")).hello("minimal"));

for (const node of [usual, minimal]) console.log(`${node.id}: ${node.plugins().length} plugins`);

try {
  await minimal.lock("report");
} catch (error) {
  const { message, remedy } = error as MycnetError;
  console.log(`${message}. ${remedy}`);
}
