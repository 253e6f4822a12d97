/**
 * Hosts a workflow whose steps each insert a row into two databases. Odd runs fail, and undo them.
 * Arguments: its configuration file, and the databases' URLs.
 *
 * The input `run <label>` runs a batch, and `die <point>` has it kill itself at that point.
 */
import { createInterface } from "node:readline";
import process from "node:process";
import { z } from "zod";
import { createNode, defineWorkflow } from "../../../mod.ts";
import { connect } from "../transactions/postgres_fixture.ts";

const [config, ...urls] = Deno.args;
const flow = defineWorkflow("flow", { version: 1, input: z.boolean() });
const node = await createNode({ config });
const databases = connect(new AsyncDisposableStack(), urls);
let diesAt: string | undefined;
const pass = (point: string) => point === diesAt && Deno.kill(Deno.pid, "SIGKILL");
const [left] = databases;
const [begin, commit] = [left.begin.bind(left), left.commit.bind(left)];
left.commit = async (...args) => {
  pass("decided");
  await commit(...args);
  pass("committed");
};
left.begin = async (...args) => {
  const branch = await begin(...args);
  const prepare = branch.prepare.bind(branch);
  branch.prepare = (...args) => prepare(...args).finally(() => pass("prepared"));
  return branch;
};
for (const it of databases) node.participant(it);

node.host(flow, async (fails, run) => {
  const insert = async (tx, entry: string) => {
    for (const it of databases) {
      await (await tx.use(it)).query("INSERT INTO entries VALUES ($1)", [`${run.id} ${entry}`]);
    }
  };
  for (const name of ["a", "b"]) {
    const undo = (_, tx) => insert(tx, `-${name}`);
    await run.transaction(name, (tx) => insert(tx, name), { attempts: 100, undo });
  }
  if (fails) throw new Error("no stock");
});

console.log(JSON.stringify({ event: "started" }));
for await (const event of createInterface(process.stdin)) {
  const [command, argument] = event.split(" ");
  if (command === "die") diesAt = argument;
  const ends = await Promise.all(
    Array.from({ length: command === "run" ? 12 : 0 }, async (_, at) => {
      const run = await node.workflow(flow, `${argument}-${at}`).start(at % 2 === 1);
      return [run.id, await run.result().then(() => "completed", (it) => it.code)];
    }),
  );
  console.log(JSON.stringify({ event, ends }));
}
Deno.exit();
