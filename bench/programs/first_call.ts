/** A default client node that makes one call. It imports only `mod.ts`, so any release can run it. */
import { z } from "zod";
import { createNode, defineService } from "../../mod.ts";

const greeter = defineService("greeter", {
  version: 1,
  methods: { hello: { input: z.string(), output: z.string() } },
});

/** Returns the URLs of the modules that this process has evaluated. */
async function loadedModules(): Promise<string[]> {
  const { Session } = await import("node:inspector/promises");
  const urls: string[] = [];
  const session = new Session();
  session.connect();
  session.on("Debugger.scriptParsed", (it) => urls.push(it.params.url));
  await session.post("Debugger.enable");
  session.disconnect();
  return urls;
}

const { stateDir, seed, listsModules } = JSON.parse(Deno.args[0]);
const anyPort = { bindAddress: "127.0.0.1:0" };
const isServer = seed === undefined;
await using node = await createNode({
  config: false,
  node: {
    cluster: "bench",
    stateDir,
    ...isServer ? { id: "server", ...anyPort } : { id: "client", type: "hyphae" },
  },
  plugins: { admin: anyPort, static: { seeds: isServer ? [] : [seed] } },
});
if (isServer) node.serve(greeter, { hello: (name) => name });
else await node.client(greeter).hello("Ada");
const { rss } = Deno.memoryUsage();
const modules = listsModules ? await loadedModules() : [];
console.log(JSON.stringify({ ready: { address: node.addresses[0], rss, modules } }));
await new Response(Deno.stdin.readable).bytes();
