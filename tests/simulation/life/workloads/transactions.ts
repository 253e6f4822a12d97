/** Transfers between accounts, each of which must be booked on both sides or on neither. */
import { z } from "zod";
import { defineSession } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";

const booking = { input: z.string(), output: z.void() };
const account = defineSession("account", {
  version: 1,
  shards: 2,
  state: z.object({ debits: z.array(z.string()), credits: z.array(z.string()) }),
  methods: { debit: booking, credit: booking },
});

export function transactions(life: Life): Workload {
  const ledger = life.ledgers.open("restore");
  const anyOwner = () => `owner-${life.sim.random.below(6)}`;
  return {
    host(node) {
      node.host(account, {
        create: () => ({ debits: [], credits: [] }),
        debit: (id, { state }) => void state.debits.push(id),
        credit: (id, { state }) => void state.credits.push(id),
      });
    },
    async request(node, id) {
      await node.transaction(async (tx) => {
        await tx.session(account, anyOwner()).debit(id);
        await tx.session(account, anyOwner()).credit(id);
      }, life.sim.random.chance(0.5) ? { idempotencyKey: id } : {});
      ledger.acknowledge(id);
      const side = life.sim.random.pick(["debits", "credits"] as const);
      await ledger.read(`the listing of ${side}`, async () => {
        const all = await Array.fromAsync(node.sessions(account).list());
        return all.flatMap((it) => it.state[side]);
      });
    },
    async check(node) {
      const all = await Array.fromAsync(node.sessions(account).list());
      const debits = all.flatMap((it) => it.state.debits).sort();
      const credits = all.flatMap((it) => it.state.credits).sort();
      if (`${debits}` !== `${credits}`) return [`debits [${debits}], but credits [${credits}]`];
      return ledger.compare(debits);
    },
  };
}
