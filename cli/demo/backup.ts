/**
 * `mycnet demo --backup`: a backup is taken under transfers while a host is killed. Then all nodes'
 * folders are deleted, and it is restored into a cluster of another size.
 */
import prettyBytes from "pretty-bytes";
import { z } from "zod";
import { codeOf, defineSession, forEachConcurrently, untilAborted } from "../../core/mod.ts";
import { download, upload } from "../commands/backup/transfer.ts";
import { DemoCluster, type DemoEnvironment, type Drill } from "./cluster.ts";
import { isRedundant } from "./sessions.ts";

interface State {
  readonly transfers: number;
}

const [oldIds, newIds] = [["oak", "elm", "ash"], ["fir", "yew"]];
const keys = Array.from({ length: 10_000 }, (_, at) => `account-${at}`);
const openingBalance = 100;

const account = defineSession("account", {
  version: 1,
  state: z.object({ balance: z.int() }),
  methods: { add: { input: z.int(), output: z.int() } },
});

function create(setting: DemoEnvironment, ids: readonly string[]): Promise<DemoCluster<State>> {
  return DemoCluster.create(setting, ids.map((id) => ({ id, type: "sclerotia" })));
}

/** Returns a backup of a cluster that no longer exists. */
async function backUp(
  setting: DemoEnvironment,
  say: (step: string) => void,
): Promise<Uint8Array[]> {
  await using cluster = await create(setting, oldIds);
  say(`starting three processes with ${keys.length} accounts of ${openingBalance} each`);
  await cluster.start(oldIds, "backup");
  const transfers = () => cluster.state("oak")?.transfers ?? 0;
  await cluster.until("transfers commit", () => transfers() >= 500);
  say(`backup    started after ${transfers()} transfers, which go on`);
  const file: Uint8Array[] = [];
  for await (const part of download(await cluster.admin("oak"))) {
    if (file.push(part) > 1) continue;
    await cluster.kill(["ash"]);
    say("kill -9   ash, during the backup");
  }
  const size = prettyBytes(file.reduce((sum, it) => sum + it.length, 0));
  say(`backup    finished after ${transfers()} transfers: ${size}`);
  await cluster.kill(["oak", "elm"]);
  say("kill -9   oak, elm, and delete every node's folder");
  return file;
}

const drill: Drill<State> = {
  title: "a backup under load restores to the same total in another cluster",

  async lead(setting, say) {
    const file = await backUp(setting, say);
    await using cluster = await create(setting, newIds);
    await cluster.start(newIds, "backup");
    const admin = await cluster.admin("fir");
    await upload(admin, ReadableStream.from(file));
    say(`restore   into a new cluster of ${newIds.join(" and ")}`);
    const { sessions } = await admin.call("GET /api/v1/sessions/:type/keys", {
      params: { type: "account" },
      query: { states: true, limit: keys.length },
    });
    const balances = sessions.map((it) => (it.state as { balance: number }).balance);
    const total = balances.reduce((sum, it) => sum + it, 0);
    const changed = balances.filter((it) => it !== openingBalance).length;
    say(`audit     ${balances.length} accounts, of which ${changed} have changed`);
    if (total !== keys.length * openingBalance) throw new Error(`the restored total is ${total}`);
    return `The total is still ${total}, on two new nodes instead of three.`;
  },

  async work(node, host, tell, signal) {
    node.host(account, {
      create: () => ({ balance: 0 }),
      add: (amount, { state }) => state.balance += amount,
    });
    if (node.id !== "oak") return await untilAborted(signal);
    while (!await isRedundant(node, signal).catch(() => false)) await host.sleep(100, signal);
    const open = (key: string) =>
      node.session(account, key).add(openingBalance, { timeout: "60s" });
    await forEachConcurrently(keys, 64, open);
    const anyKey = () => keys[Math.floor(host.random() * keys.length)];
    let transfers = 0;
    using _reports = host.every(50, () => tell({ transfers }));
    await Promise.all(Array.from({ length: 8 }, async () => {
      while (!signal.aborted) {
        const [from, to] = [anyKey(), anyKey()];
        await node.transaction(async (tx) => {
          await tx.session(account, from).add(-7);
          await tx.session(account, to).add(7);
        }, { signal }).then(() => transfers++, (error) => codeOf(error) ?? Promise.reject(error));
      }
    }));
  },
};
export default drill;
