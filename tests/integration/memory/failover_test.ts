/**
 * A region among real processes over mutual TLS: one node decides, and three run ledger.ts, of which the
 * two others are each one's backup and relay.
 */
import assert from "node:assert/strict";
import { runMycnet } from "../../harness/cluster_cli.ts";
import { type Child, rootPath, startDeno } from "../../harness/processes.ts";
import { ask, TestCluster } from "../../harness/cluster.ts";

const failovers = Number(Deno.env.get("MYCNET_FAILOVERS") ?? 5);
const holders = ["x", "y", "z"];

interface Line {
  readonly event: "opened" | "told" | "deposed";
  readonly epoch: number;
  readonly found: readonly number[];
  readonly number: number;
  readonly backup: string;
  readonly code: string;
}

/** The first line of that kind from an epoch on. */
const said = (child: Child, event: Line["event"], epoch: number) =>
  child.json(
    `"${event}" of epoch ${epoch}`,
    (it) => it.event === event && Number(it.epoch) >= epoch ? it as unknown as Line : undefined,
  );

/** The heir has all that the primary of an epoch ever told of, and at most the commit that was under way. */
function assertGoesOn(primary: Child, epoch: number, { found }: Line): void {
  const { number } = primary.stdout.map((it) => JSON.parse(it) as Line)
    .findLast((it) => it.event === "told" && it.epoch === epoch)!;
  assert.equal(found.length, 1, "a checkpoint was torn");
  assert.ok([number, number + 1].includes(found[0]), `${found[0]} was found, ${number} was told`);
}

Deno.test("a region among processes", async (t) => {
  await using cluster = await TestCluster.create([
    { id: "a", type: "sclerotia" },
    ...holders.map((id) => ({ id, type: "rhizomorph" as const })),
  ]);
  const policy = { allow: [{ types: ["rhizomorph"], hold: ["*"] }] };
  await cluster.declare("a", [], { plugins: { policy, replication: { maxRegionBytes: 0 } } });
  await using decider = await cluster.start("a");
  const running = new Map<string, Child>();
  await using stack = new AsyncDisposableStack();
  const start = (id: string) => {
    const args = [
      "run",
      "-A",
      `${rootPath}tests/integration/memory/ledger.ts`,
      cluster.configPath(id),
    ];
    running.set(id, stack.use(startDeno(args)));
  };
  for (const id of holders) {
    await cluster.declare(id, ["a", ...holders], {
      plugins: { policy, replication: {}, relay: {} },
    });
    start(id);
  }
  const anybody = (event: Line["event"], epoch: number) =>
    Promise.any(
      [...running].map(async ([id, child]) => ({ id, child, ...await said(child, event, epoch) })),
    );
  let primary = await anybody("told", 0);

  await t.step(`loses no commit over ${failovers} times kill -9 of its primary`, async () => {
    const tookMs: number[] = [];
    while (tookMs.length < failovers) {
      const { id, child, epoch } = primary;
      await new Promise((resume) => setTimeout(resume, Math.random() * 20)); // At any point of a commit.
      const sinceMs = performance.now();
      const [heir] = await Promise.all([anybody("opened", epoch + 1), child.kill()]);
      tookMs.push(Math.round(performance.now() - sinceMs));
      assertGoesOn(child, epoch, heir);
      start(id);
      primary = await anybody("told", heir.epoch);
    }
    tookMs.sort((a, b) => a - b);
    const [p50, p99] = [0.5, 0.99].map((part) => tookMs[Math.floor(part * failovers)]);
    console.log(`from the kill until it is open elsewhere: p50 ${p50} ms, p99 ${p99} ms`);
  });

  await t.step("lets nothing more leave a primary that was stopped over a takeover", async () => {
    const { child, epoch } = primary;
    await child.freeze();
    const heir = await anybody("opened", epoch + 1);
    primary = await anybody("told", heir.epoch);
    child.thaw();
    assert.equal((await said(child, "deposed", epoch)).code, "lease_lost");
    assertGoesOn(child, epoch, heir);
  });

  const mycnet = async (...args: string[]) => {
    const command = await runMycnet(["memory", ...args, "--node", "a"], cluster.folder);
    return `${command.code}: ${[...command.stdout, ...command.stderr].join("\n")}`;
  };

  await t.step("is shown, failed over and removed by way of another node", async () => {
    const { memories: [{ status }] } = await (await ask(decider, "/api/v1/memory")).json();
    assert.ok(status.checkpoint > failovers && status.pauseMs.p99 > 0);
    assert.match(await mycnet(), new RegExp(`^0: .*\\nledger +region .* ${primary.id} +[xyz]`));
    assert.match(await mycnet("show", "ledger"), /^tls:\/\/\S+ +4 /m);
    assert.match(await mycnet("show", "leger"), /^[1-9].*"ledger"/);
    assert.match(await mycnet("remove", "ledger"), /^2.*--yes/s);
    assert.match(await mycnet("failover", "ledger"), /^0: "ledger" was failed over/);
    const { epoch } = await anybody("told", primary.epoch + 1);
    assert.match(await mycnet("remove", "ledger", "--yes"), /^0: "ledger" was removed/);
    assert.deepEqual((await anybody("opened", epoch + 1)).found, [0]);
  });
});
