/**
 * `mycnet demo --memory`: three nodes run one program, which appends orders to a memory region and
 * reports each commit. The region's primary is killed, twice.
 *
 * The demo passes if the next primary finds every reported order intact, and no partial write.
 */
import { coordination, type Region, untilAborted } from "../../core/mod.ts";
import { DemoCluster, type Drill } from "./cluster.ts";

/** The state that a node reports. */
interface State {
  /** True once the Raft group can lose a voter. */
  isSteady?: boolean;
  /** The contents of the region when the node acquired it. */
  found?: { readonly orders: number; readonly isIntact: boolean; readonly epoch: number };
  tracking?: Region["tracking"];
  committed?: number;
  backup?: string | undefined;
}

const ids = ["oak", "elm", "ash"];
/** The region holds a count of orders, followed by the orders from offset `orderBytes`. */
const bytes = 16 << 20;
const orderBytes = 256;
const byteOf = (order: number) => 1 + order % 255;

const drill: Drill<State> = {
  title: "a program's memory outlives its process",

  async lead(setting, say) {
    const cast = ids.map((id) => ({
      id,
      type: "sclerotia" as const,
      plugins: { replication: {} },
    }));
    await using cluster = await DemoCluster.create<State>(setting, cast);
    const of = (id: string | undefined) => cluster.state(id ?? "") ?? {};
    const writer = () => ids.find((id) => cluster.pid(id) !== undefined && of(id).found);
    let told = 0;
    const isWriting = () => (of(writer()).committed ?? 0) > told + 50;

    say('starting three processes: each wants the region "orders" of 16 MiB');
    for (let round = 0; round < 2; round++) {
      await cluster.start(ids.filter((id) => cluster.pid(id) === undefined), "memory");
      await cluster.until(
        "one process writes",
        () => ids.every((id) => of(id).isSteady) && isWriting(),
      );
      const victim = writer()!;
      const { backup, tracking: { by, missing } = {} } = of(victim);
      if (round === 0) {
        say(`dirty pages are tracked by ${by}${missing ? `, lacking ${missing}` : ""}`);
      }
      say(`${victim} appends orders and commits each; ${backup} is its backup`);
      const killedMs = setting.host.now();
      await cluster.kill([victim]);
      told = of(victim).committed!;
      say(`kill -9   ${victim}, which had committed ${told} orders`);
      await cluster.until("another process has the region", () => writer() !== undefined);
      const { orders, isIntact, epoch } = of(writer()).found!;
      if (orders < told) throw new Error(`${told - orders} committed orders were lost`);
      if (!isIntact) throw new Error("the region differs from its last commit");
      const tookMs = Math.round(setting.host.now() - killedMs);
      say(
        `failover  ${writer()} continues ${tookMs} ms later, with ${orders} orders, epoch ` +
          `${epoch}`,
      );
    }
    await cluster.until("the new primary writes", isWriting);
    return `Nothing committed was lost: ${of(writer()).committed} orders over two crashes.`;
  },

  async work(node, host, tell, signal) {
    const state: State = {};
    const note = (news: State) => tell(Object.assign(state, news));
    try {
      const group = () => node.get(coordination).status({ signal }).catch(() => undefined);
      while ((await group())?.spare !== 1) await host.sleep(100, signal);
      note({ isSteady: true });
    } catch (error) {
      if (signal.aborted) return;
      throw error;
    }
    node.hostRegion("orders", { bytes, requireBackup: true }, async (region, term) => {
      const { epoch, tracking } = region;
      const count = new Uint32Array(region.bytes.buffer, 0, 1);
      const order = (n: number) => region.bytes.subarray(n * orderBytes, (n + 1) * orderBytes);
      const isIntact = Array.from({ length: count[0] + 1 }, (_, at) => at + 1)
        .every((n) => order(n).every((it) => it === (n > count[0] ? 0 : byteOf(n))));
      note({ found: { orders: count[0], isIntact, epoch }, tracking });
      while (true) {
        order(++count[0]).fill(byteOf(count[0]));
        const { backup } = await region.commit();
        note({ committed: count[0], backup });
        await host.sleep(10, term.signal);
      }
    });
    await untilAborted(signal);
  },
};
export default drill;
