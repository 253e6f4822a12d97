// Hosts read their own copies while one of them is killed, stopped or cut off.
import assert from "node:assert/strict";
import { TestCluster } from "../../harness/cluster.ts";
import { Namespaces, namespacesMissing } from "../../harness/namespaces.ts";
import { Child, rootPath, taskPermissions } from "../../harness/processes.ts";

const missing = namespacesMissing();
if (missing !== undefined) console.error(`The test of local reads cannot run here: ${missing}`);
const ignore = missing !== undefined && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";
const ids = ["a", "b", "c"];

/** Waits until some processes have each had more writes and reads answered. */
async function progress(...children: Child[]): Promise<void> {
  await Promise.all(children.map((child) => {
    const last = child.stdout.findLast((it) => it.includes('"progress"'));
    const before = last === undefined ? { writes: 0, reads: 0 } : JSON.parse(last);
    return child.json(
      "progress",
      ({ writes, reads }) =>
        writes >= before.writes + 20 && reads >= before.reads + 100 || undefined,
    );
  }));
}

Deno.test("no read is stale after kill -9, SIGSTOP or a partition", { ignore }, async () => {
  await using network = await Namespaces.create(ids);
  await using cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  await using stack = new AsyncDisposableStack();
  const seeds = ids.map((id) => ({ id, address: `${network.address(id)}:7000` }));
  for (const { id, address } of seeds) {
    const plugins = { greeter: undefined, static: { seeds } };
    await cluster.declare(id, [], { node: { bindAddress: address }, plugins });
    await Deno.writeTextFile(`${cluster.folder}/${id}.count`, "0");
  }
  const start = (id: string): Child => {
    const program = `${rootPath}tests/integration/sessions/readers_program.ts`;
    const run = ["run", ...taskPermissions("node"), program, cluster.configPath(id), ...ids];
    const [command, args] = network.inside(id, [Deno.execPath(), ...run]);
    return stack.use(new Child(command, args, { cwd: cluster.folder }));
  };
  const [a, b, c] = ids.map(start);
  await progress(a, b, c);
  await Promise.all([a, b, c].map((it) => it.event("formed")));

  for (const other of ["b", "c"]) await network.cut("a", other);
  await progress(b, c);
  for (const other of ["b", "c"]) await network.heal("a", other);
  await progress(a, b, c);

  await b.freeze();
  await progress(a, c);
  b.thaw();
  await progress(a, b, c);

  await c.kill();
  const restarted = start("c");
  await progress(a, b, restarted);
  const lines = [a, b, c, restarted].flatMap((it) => it.stdout);
  assert.deepEqual(lines.filter((it) => it.includes('"stale"')), []);
});
