/**
 * A server is on two networks, and the one in use goes silent. No call fails or runs twice.
 *
 *   deno run -A examples/two_networks.ts
 *
 * The networks are the loopback addresses 127.0.0.2 and 127.0.0.3, which Linux has by default.
 */
import { createNode, defineService } from "@mycnet/runtime";
import { z } from "zod";
import { temporaryKeys } from "./temporary_keys.ts";

// The method is not idempotent, so a broken link would fail its call.
const orders = defineService("orders", {
  version: 1,
  methods: { place: { input: z.void(), output: z.int() } },
});

using keys = await temporaryKeys("shop", "till");
const common = { config: false, cwd: keys.folder } as const;
const networks = ["127.0.0.2", "127.0.0.3"];

// On real networks, a node finds its addresses itself. Loopback addresses must be listed.
await using shop = await createNode({
  ...common,
  node: { id: "shop", bindAddress: "0.0.0.0:0" },
  plugins: { peers: { paths: { addresses: networks } }, swim: false, admin: false },
});
let handled = 0;
shop.serve(orders, { place: () => ++handled });

// The plugin `partition` cuts a network on request. It is meant for tests.
const port = shop.addresses[0].split(":").at(-1);
await using till = await createNode({
  ...common,
  node: { id: "till", bindAddress: false },
  plugins: {
    static: { seeds: [`${networks[0]}:${port}`] },
    partition: { insecure: true },
    admin: { bindAddress: "127.0.0.1:0" },
  },
});

/** Silently drops all traffic between the till and an IP address. */
async function cut(host: string): Promise<void> {
  const token = await Deno.readTextFile(`${keys.folder}/.mycnet/nodes/till/admin.token`);
  const response = await till.fetchAdmin(
    new Request("http://localhost/api/v1/network/partition", {
      method: "PUT",
      headers: { authorization: `Bearer ${token.trim()}`, "content-type": "application/json" },
      body: JSON.stringify({ apart: [], hosts: [host] }),
    }),
  );
  if (!response.ok) throw new Error(await response.text());
}

/** The network that carries the calls, once the till has a choice. */
function activeNetwork(): string | undefined {
  const paths = till.members().find(({ id }) => id === "shop")?.paths;
  const active = paths?.find(({ state }) => state === "active");
  return networks.find((it) => active?.remoteAddress.includes(it));
}

let placed = 0;
async function placeOrder(): Promise<void> {
  await till.client(orders).place(undefined, { timeout: "30s" });
  placed++;
}

await placeOrder();
console.log(`calls use ${networks[0]}`);

await cut(networks[0]);
console.log(`${networks[0]} is cut`);
await placeOrder();
console.log(`calls use ${activeNetwork()}`);
console.log(`${placed} orders placed, ${handled} handled`);
