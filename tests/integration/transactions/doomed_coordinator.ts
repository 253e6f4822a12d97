/**
 * A node that joins a cluster, starts a transfer between two databases, and stalls before one step
 * of the second database, so that a test can kill it there.
 */
import { createNode } from "../../../mod.ts";
import { addSql, connect, type Database, tcpNode } from "./postgres_fixture.ts";

const [seed, step, ...urls] = Deno.args;
const [left, right] = connect(new AsyncDisposableStack(), urls);
const leftDone = Promise.withResolvers<void>();

async function stall(): Promise<never> {
  await leftDone.promise;
  await Deno.stdout.write(new TextEncoder().encode('{"event":"stalled"}\n'));
  return await new Promise(() => {});
}

const first: Database = {
  ...left,
  commit: (xid) => Promise.resolve(left.commit(xid)).then(leftDone.resolve),
  async begin(context) {
    const branch = await left.begin(context);
    if (step === "commit") return branch;
    return {
      ...branch,
      prepare: (xid) => Promise.resolve(branch.prepare(xid)).then(leftDone.resolve),
    };
  },
};
const second: Database = {
  ...right,
  commit: stall,
  async begin(context) {
    const branch = await right.begin(context);
    return step === "commit" ? branch : { ...branch, prepare: stall };
  },
};

const node = await createNode(tcpNode(`doomed-${step}`, seed));
node.participant(first);
node.participant(second);
await node.transaction(async (tx) => {
  await (await tx.use(first)).query(addSql, [1, -10]);
  await (await tx.use(second)).query(addSql, [1, 10]);
}, { timeout: "5m" });
