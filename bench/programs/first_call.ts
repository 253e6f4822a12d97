/** A node that makes one call. It imports only `mod.ts`, so any release can run it. */
import { z } from "zod";
import { createNode, defineService } from "../../mod.ts";

const greeter = defineService("greeter", {
  version: 1,
  methods: { hello: { input: z.string(), output: z.string() } },
});

const { stateDir, seed, nameServer, worker } = JSON.parse(Deno.args[0]);
const anyPort = { bindAddress: "127.0.0.1:0" };
const isServer = seed === undefined;
const usual = { plugins: { admin: anyPort, static: { seeds: isServer ? [] : [seed] } } };
const dns = {
  name: "cluster.example",
  port: Number(seed?.split(":").at(-1)),
  servers: [nameServer],
};
const minimal = { defaults: false, plugins: { tls: {}, dns, services: {} } };
const caller = worker ? { id: "worker", ...anyPort } : { id: "client", type: "hyphae" as const };
await using node = await createNode({
  config: false,
  node: { cluster: "bench", stateDir, ...isServer ? { id: "server", ...anyPort } : caller },
  ...worker === "minimal" ? minimal : usual,
});
if (isServer) node.serve(greeter, { hello: (name) => name });
else await node.client(greeter).hello("Ada");
const { rss } = Deno.memoryUsage();
console.log(JSON.stringify({ ready: { address: node.addresses[0], rss } }));
await new Response(Deno.stdin.readable).bytes();
