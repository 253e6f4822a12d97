/**
 * `mycnet demo --network`: a client calls a server that is on two networks, and the network in use
 * goes silent. The two networks are two loopback addresses, so it needs no root.
 *
 * It passes if no call fails or runs twice, and an open stream loses no item.
 */
import { z } from "zod";
import { defineService, type Host, hostOf, type PathInfo, untilAborted } from "../../core/mod.ts";
import type { Node } from "../../core/node/node.ts";
import { DemoCluster, type Drill } from "./cluster.ts";

/** What the client has seen. */
interface State {
  calls: number;
  failed: number;
  /** Calls whose handler ran more than once. */
  repeated: number;
  slowestMs: number;
  items: number;
  /** Stream items that were out of sequence, and times that the stream broke. */
  gaps: number;
  paths: readonly PathInfo[];
}

const [server, client] = ["oak", "moss"];
const networks = ["127.0.0.2", "127.0.0.3"];
const callers = 8;

// Neither method is idempotent, so a lost link would fail the call.
const orders = defineService("orders", {
  version: 1,
  methods: {
    place: { input: z.object({ caller: z.int(), order: z.int() }), output: z.boolean() },
    follow: { input: z.null(), stream: z.int() },
  },
});

const drill: Drill<State> = {
  title: "a server on two networks loses one under load",

  async lead(setting, say) {
    const plugins = { partition: { insecure: true } };
    await using cluster = await DemoCluster.create<State>(setting, [
      // Loopback addresses count as separate networks only if they are listed.
      {
        id: server,
        type: "sclerotia",
        networks,
        plugins: { ...plugins, peers: { paths: { addresses: networks } } },
      },
      { id: client, type: "hyphae", plugins },
    ]);
    const seen = () => cluster.state(client)!;
    const pathIn = (...states: PathInfo["state"][]) =>
      cluster.state(client)?.paths.find((it) => states.includes(it.state));
    const moreCalls = (what: string) => {
      const { calls, items } = seen();
      return cluster.until(what, () => seen().calls > calls + 500 && seen().items > items + 50);
    };

    say(`starting ${server} on ${networks.join(" and ")}, and ${client}, which calls it`);
    await cluster.start([server, client], "network");
    await cluster.until("a standby path is ready", () => !!pathIn("active") && !!pathIn("standby"));
    await moreCalls("calls succeed");
    const [first, second] = [pathIn("active")!.remoteAddress, pathIn("standby")!.remoteAddress];
    say(`calls and a stream use ${first}; ${second} is on standby`);

    await cluster.partition([server, client], { apart: [], hosts: [hostOf(first)] });
    say(`CUT       ${hostOf(first)} drops everything, without closing a connection`);
    await cluster.until("the links have moved", () => pathIn("active")?.remoteAddress === second);
    say(`failover  the links resume on ${second}`);
    await moreCalls("calls continue");

    await cluster.partition([server, client], { apart: [], hosts: [] });
    say("HEALED");
    await cluster.until("the path recovers", () => !pathIn("failed"));
    say(`${first} responds again`);
    await moreCalls("calls continue");
    return judge(seen());
  },

  work: (node, host, tell, signal) =>
    node.id === server ? serve(node, host, signal) : call(node, host, tell, signal),
};
export default drill;

async function serve(node: Node, host: Host, signal: AbortSignal): Promise<void> {
  const latest = new Map<number, number>();
  await using _serving = node.serve(orders, {
    async place({ caller, order }) {
      const isNew = order > (latest.get(caller) ?? -1);
      latest.set(caller, order);
      await host.sleep(5);
      return isNew;
    },
    async *follow(_, context) {
      for (let item = 0; !context.signal.aborted; item++) {
        yield item;
        await host.sleep(10);
      }
    },
  });
  await untilAborted(signal);
}

async function call(
  node: Node,
  host: Host,
  tell: (state: State) => void,
  signal: AbortSignal,
): Promise<void> {
  const state: State = {
    calls: 0,
    failed: 0,
    repeated: 0,
    slowestMs: 0,
    items: 0,
    gaps: 0,
    paths: [],
  };
  const shop = node.client(orders, { timeout: "30s" });
  const place = async (caller: number) => {
    for (let order = 0; !signal.aborted; order++) {
      const startMs = host.now();
      const isNew = await shop.place({ caller, order }).catch(() => undefined);
      if (isNew === undefined) state.failed++;
      if (isNew === false) state.repeated++;
      // The first call also waits for the server to start.
      if (order > 0) state.slowestMs = Math.max(state.slowestMs, host.now() - startMs);
      state.calls++;
    }
  };
  const follow = async () => {
    for await (const item of shop.follow(null, { signal })) {
      if (item !== state.items++) state.gaps++;
    }
  };
  using _telling = host.every(50, () => {
    state.paths = node.members().find(({ id }) => id === server)?.paths ?? [];
    tell(state);
  });
  const placing = Array.from({ length: callers }, (_, caller) => place(caller));
  await Promise.all([...placing, follow().catch(() => state.gaps++)]);
}

/** Summarizes a run. @throws if a call failed or ran twice, or the stream lost an item. */
function judge({ calls, failed, repeated, slowestMs, items, gaps }: State): string {
  if (failed > 0) throw new Error(`${failed} of ${calls} calls failed`);
  if (repeated > 0) throw new Error(`${repeated} of ${calls} calls ran twice`);
  if (gaps > 0) throw new Error("the stream broke or lost an item");
  return `No call failed: ${calls} calls ran once each, and ${items} stream items arrived in ` +
    `order. The slowest call took ${Math.round(slowestMs)} ms.`;
}
