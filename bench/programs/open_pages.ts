/** A node of bench/open_pages.ts: the gateway if it has a seed, and otherwise the server. */
import { z } from "zod";
import { createNode, defineService, defineSession } from "../../mod.ts";
import { publicGateway } from "../../plugin.ts";
import { cpuUs } from "../lib/cpu.ts";
import { programArgument, serveCommands } from "../lib/program.ts";

const room = defineSession("room", {
  version: 1,
  state: z.object({ owner: z.string() }),
  events: z.string(),
  methods: { claim: { input: z.void(), output: z.void() } },
  indexes: { byOwner: { on: ["owner"] } },
});
const lists = defineService("lists", {
  version: 1,
  methods: {
    mine: { input: z.void(), stream: z.array(z.string()), endless: true, idempotent: true },
  },
});

const { stateDir, seed } = programArgument<{ stateDir: string; seed?: string }>();
const bindAddress = "127.0.0.1:0";
await using node = await createNode({
  config: false,
  node: { id: seed === undefined ? "server" : "client", cluster: "bench", bindAddress, stateDir },
  plugins: {
    admin: { bindAddress },
    swim: false,
    "public-gateway": seed !== undefined && { bindAddress, services: ["room", "lists"] },
  },
});
let checks = 0;

function authorize(): boolean {
  checks++;
  return true;
}

async function serve(): Promise<void> {
  node.serve(lists, {
    async *mine(_, { metadata, signal }) {
      const mine = node.sessions(room).index("byOwner", { owner: metadata.client });
      for await (const items of mine.watch({ signal })) yield items.map((it) => it.key);
    },
  }, { authorize });
  await node.host(room, {
    create: () => ({ owner: "" }),
    claim: (_, { state, metadata }) => void (state.owner = metadata.client),
  }, { authorize }).whenReady();
}

if (seed !== undefined) {
  await node.cluster.join([seed]);
  node.get(publicGateway).use(({ headers }) => ({ name: headers.get("authorization")! }));
}
await serveCommands(node.gatewayAddress ?? node.addresses[0], {
  serve,
  cpu: cpuUs,
  checks: () => checks,
  liveHeapMiB() {
    Reflect.get(globalThis, "gc")();
    return Math.round(Deno.memoryUsage().heapUsed / 2 ** 20);
  },
  residentMiB: () => Math.round(Deno.memoryUsage().rss / 2 ** 20),
});
