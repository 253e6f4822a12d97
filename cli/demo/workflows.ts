/**
 * `mycnet demo --workflows`: checkouts run while their hosts are killed, and then deployed again.
 *
 * One more process, which is never killed, plays the customers and the payment provider. The demo
 * passes if each order ends either booked and charged once, or refunded.
 */
import { z } from "zod";
import {
  codeOf,
  defineService,
  defineSession,
  defineWorkflow,
  type Host,
  type WorkflowRun,
} from "../../core/mod.ts";
import type { Node } from "../../core/node/node.ts";
import { DemoCluster, type Drill } from "./cluster.ts";
import { isRedundant } from "./sessions.ts";

/** The report of the customers' process. */
interface Totals {
  booked: number;
  refunded: number;
  /** The booked orders that ran on version 2. */
  upgraded: number;
  isAudited: boolean;
}

type State = Partial<Totals> & { readonly isRedundant?: boolean };

/** The idempotency keys of an order's payments. The provider moves money once for each. */
type Payments = Record<"charge" | "refund", Set<string>>;

const [hosts, shop] = [["oak", "elm", "ash"], "fir"];
const [customers, ordersPerStep] = [16, 50];
const stages = z.enum(["version 1", "deploying", "version 2", "closed"]);
type Stage = z.infer<typeof stages>;

const outside = defineService("outside", {
  version: 1,
  methods: {
    pay: {
      input: z.object({ kind: z.enum(["charge", "refund"]), order: z.string(), key: z.string() }),
      output: z.void(),
    },
    /** Returns the demo's stage, or sets it. A host asks at its start which code to run. */
    stage: { input: stages.optional(), output: stages, idempotent: true },
  },
});
const booking = defineSession("booking", {
  version: 1,
  shards: 3,
  state: z.object({ seats: z.int() }),
  methods: { add: { input: z.int(), output: z.int() } },
});
const [checkoutV1, checkoutV2] = [1, 2].map((version) =>
  defineWorkflow("checkout", {
    version,
    input: z.null(),
    output: z.int(),
    signals: { confirm: z.boolean() },
  })
);

const drill: Drill<State> = {
  title: "each order is booked and charged once, or refunded, through kills and a deploy",

  async lead(setting, say) {
    await using cluster = await DemoCluster.create<State>(setting, [
      ...hosts.map((id) => ({ id, type: "sclerotia" as const })),
      { id: shop, type: "rhizomorph" },
    ]);
    const totals = () => ({ booked: 0, refunded: 0, upgraded: 0, ...cluster.state(shop) });
    const progress = async (nodes: readonly string[]): Promise<void> => {
      const target = totals().booked + ordersPerStep;
      await cluster.until(
        "more orders are booked",
        () => totals().booked >= target && nodes.every((id) => cluster.state(id)?.isRedundant),
      );
      say(`orders    ${totals().booked} booked, ${totals().refunded} refunded`);
    };
    const enter = async (stage: Stage): Promise<void> => {
      const admin = await cluster.admin(shop);
      await admin.call("POST /services/:service/:method", {
        params: { service: "outside", method: "stage" },
        body: stage,
      });
    };

    say(`starting three hosts, and ${customers} customers who decline every fifth order`);
    await cluster.start([...hosts, shop], "workflows");
    await progress(hosts);
    for (const victim of hosts.slice(0, 2)) {
      await cluster.kill([victim]);
      say(`kill -9   ${victim}, with checkouts in flight`);
      await progress([]);
      await cluster.start([victim], "workflows");
      say(`restart   ${victim}`);
      await progress(hosts);
    }
    await enter("deploying");
    for (const id of hosts) {
      await cluster.stop([id]);
      await cluster.start([id], "workflows");
      say(`deploy    ${id} hosts versions 1 and 2`);
      await progress(hosts);
    }
    await enter("version 2");
    say("switch    new orders use version 2, which books before it charges");
    await progress(hosts);
    await enter("closed");
    await cluster.until("the orders are audited", () => totals().isAudited === true);
    const { booked, refunded, upgraded } = totals();
    return `Every order is settled: ${booked} were booked and charged once, ${upgraded} of them by version 2, and ${refunded} were refunded.`;
  },

  async work(node, host, tell, signal) {
    if (node.id === shop) return await runShop(node, host, tell, signal);
    const stage = await node.client(outside).stage(undefined, { timeout: "90s", signal });
    hostCheckout(node, stage !== "version 1");
    while (!signal.aborted) {
      tell({ isRedundant: await isRedundant(node, signal).catch(() => false) });
      await host.sleep(100, signal).catch(() => {});
    }
  },
};
export default drill;

function hostCheckout(node: Node, isDeployed: boolean): void {
  type Run = WorkflowRun<typeof checkoutV1>;
  const { pay } = node.client(outside);
  const charge = (run: Run): Promise<void> =>
    run.step("charge", ({ idempotencyKey: key }) => pay({ kind: "charge", order: run.id, key }), {
      undo: (_, { idempotencyKey: key }) => pay({ kind: "refund", order: run.id, key }),
    });
  const book = (run: Run): Promise<number> =>
    run.transaction("book", (tx) => tx.session(booking, run.id).add(1), {
      undo: (_, tx) => tx.session(booking, run.id).add(-1),
    });
  const confirm = async (run: Run): Promise<void> => {
    if (!await run.signal("confirm")) throw new Error("the customer has declined");
  };
  node.host(booking, { create: () => ({ seats: 0 }), add: (it, { state }) => state.seats += it });
  node.host(checkoutV1, async (_, run) => {
    for (const step of [charge, confirm, book]) await step(run);
    return 1;
  });
  if (!isDeployed) return;
  node.host(checkoutV2, async (_, run) => {
    for (const step of [book, charge, confirm]) await step(run);
    return 2;
  });
}

/** Places orders until the shop is closed, and then audits all of them. */
async function runShop(
  node: Node,
  host: Host,
  tell: (state: State) => void,
  signal: AbortSignal,
): Promise<void> {
  const orders = new Map<string, Payments & { isConfirmed: boolean }>();
  const totals: Totals = { booked: 0, refunded: 0, upgraded: 0, isAudited: false };
  let stage: Stage = "version 1";
  node.serve(outside, {
    stage: (next) => stage = next ?? stage,
    async pay({ kind, order, key }) {
      orders.get(order)![kind].add(key);
      await host.sleep(200, signal); // So that kills come between a payment and its answer.
    },
  });
  const customer = async (): Promise<void> => {
    while (stage !== "closed") {
      const [id, isConfirmed] = [`order-${orders.size}`, orders.size % 5 > 0];
      orders.set(id, { charge: new Set(), refund: new Set(), isConfirmed });
      const run = await node.workflow(stage === "version 2" ? checkoutV2 : checkoutV1, id).start(
        null,
      );
      await host.sleep(400 * host.random(), signal);
      await run.signal("confirm", isConfirmed);
      try {
        if (await run.result({ signal }) === 2) totals.upgraded++;
        totals.booked++;
      } catch (error) {
        if (isConfirmed || codeOf(error) !== "run_failed") throw error;
        totals.refunded++;
      }
      tell(totals);
    }
  };
  const isHosted = () => node.workflows(checkoutV1).status().catch(() => false);
  while (!await isHosted()) await host.sleep(100, signal);
  await Promise.all(Array.from({ length: customers }, customer));
  for (const [id, { charge, refund, isConfirmed }] of orders) {
    const seats = await node.session(booking, id).add(0, { timeout: "30s", signal });
    if (charge.size !== 1 || seats !== Number(isConfirmed) || refund.size !== 1 - seats) {
      throw new Error(
        `${id} has ${seats} seats, ${charge.size} charges and ${refund.size} refunds`,
      );
    }
  }
  tell({ ...totals, isAudited: true });
}
