// Hosts of sessions are killed under load. `MYCNET_SESSION_KILLS=100` runs more rounds than the usual 2.
import { TestCluster } from "../../harness/cluster.ts";
import { Bank } from "./bank.ts";

const kills = Number(Deno.env.get("MYCNET_SESSION_KILLS") ?? 2);
const ids = ["a", "b", "c"];

Deno.test(`${kills} kills of one or all hosts lose and repeat no increment or transfer`, async () => {
  await using cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  for (const id of ids) await cluster.declare(id, ids, { plugins: { greeter: undefined } });
  await using bank = new Bank(cluster);
  bank.start(ids);
  await bank.progress(10);
  for (let kill = 0; kill < kills; kill++) {
    const victims = kill % 4 === 1 ? ids : [ids[kill % ids.length]];
    await bank.kill(victims);
    // Without a wait for failover, the restart races with it.
    bank.start(victims);
    await bank.progress(5 + kill * 7 % 20);
  }
  await bank.check();
});
