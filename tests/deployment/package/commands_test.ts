// Every command, run from the packed package. Its bundle can lack what the sources have.
import assert from "node:assert/strict";
import { join } from "node:path";
import { builtInCommands } from "../../../cli/commands/mod.ts";
import { tempFolder } from "../../harness/processes.ts";
import { configure, nodeOnlyShell } from "./fixture.ts";
import { commandOf, emptyProject, sharedBuild, tarballName } from "./npm_fixture.ts";

const files = {
  "app.ts": `
    import { defineService, defineTable } from "@mycnet/runtime";
    import { z } from "zod";
    const methods = { hello: { input: z.string(), output: z.string() } };
    const state = z.object({ id: z.string(), born: z.date() });
    export default async (node) => {
      node.serve(defineService("greeter", { version: 1, methods }), { hello: (name) => name });
      await node.host(defineTable("people", { version: 1, shards: 1, state })).whenReady();
    };`,
  "scenario.ts": "export default (sim) => sim.run(1);",
  "people.csv": "id,born\nada,10.12.1815\n",
};

/**
 * Command lines that together reach each `import()` of their command. They run in the project, unless
 * they name another `folder`. One with `refusal` must fail with that text, and one with `until`
 * is stopped once it has printed that. `leave` is last,
 * because it ends the node.
 */
const runs = {
  "init": [{ line: "init --id b", folder: "second" }],
  "new": ["new shop", "new --plugin balancer least-busy"],
  "manifest": ["manifest compose --image shop:1", "manifest kubernetes --image shop:1"],
  "sim": ["sim scenario.ts --seeds 1"],
  "schema": ["schema --markdown", "schema --permissions"],
  "completions": ["completions bash"],
  "version": ["version"],
  "node": [{
    line: "node --watch --bind 127.0.0.1:0 --admin 127.0.0.1:0 --json",
    folder: "second",
    until: /"started"/,
  }],
  "dev": [{ line: "dev --json", until: /Admin endpoint listening/ }],
  "demo": [{ line: "demo --sessions --json", until: /"event"/ }],
  "invite": ["invite --list"],
  "join": [{ line: "join TOKEN --id c", folder: "third" }],
  "status": ["status"],
  "top": ["top --json"],
  "events": ["events"],
  "logs": ["logs"],
  "config": ["config diff"],
  "plugins": ["plugins"],
  "dashboard": ["dashboard"],
  "peers": ["peers"],
  "members": ["members"],
  "services": ["services"],
  "route": ["route greeter"],
  "call": ['call greeter/hello "Ada"'],
  "cp": ["cp people.csv a:people.csv"],
  "event": ["event deploy"],
  "query": [{ line: "query uptime --timeout 100ms", refusal: /0 responses/ }],
  "rtt": [{ line: "rtt a", refusal: /no network coordinates/ }],
  "outbox": ["outbox"],
  "topics": ["topics publish news 1"],
  "coordination": ["coordination"],
  "cron": ["cron"],
  "store": ["store list"],
  "queues": ["queues"],
  "workflows": ["workflows"],
  "sessions": ["sessions import people people.csv --key id --date-format d.m.yyyy --time-zone UTC"],
  "backup": ["backup all.backup"],
  "restore": ["restore all.backup --dry-run --overwrite"],
  "failovers": ["failovers"],
  "spores": ["spores"],
  "memory": ["memory"],
  "transactions": ["transactions"],
  "free-keys": ["free-keys bank/pay"],
  "certs": ["certs", "certs request --node a"],
  "gateway-token": ["gateway-token create till --print-only"],
  "state-key": [{ line: "state-key rewrite-ca none.key", refusal: /does not exist/ }],
  "vm": [{ line: "vm list", refusal: /virtual machines are not enabled/ }],
  "keyring": ["keyring list"],
  "force-leave": [{ line: "force-leave nobody", refusal: /unknown member/ }],
  "remove": ["remove"],
  "policy": ["policy check hyphae call greeter"],
  "upgrade": ["upgrade"],
  "rolling-restart": [{ line: "rolling-restart", refusal: /no supervisor/ }],
  "drain": ["drain"],
  "leave": ["leave a --force"],
};

Deno.test("the test of the package covers every command", () => {
  assert.deepEqual(Object.keys(runs).sort(), ["demo", ...Object.keys(builtInCommands)].sort());
});

Deno.test("every command runs from the packed package", async (test) => {
  await using temp = await tempFolder();
  await using build = await sharedBuild();
  const shell = await nodeOnlyShell(temp.path);
  const project = await emptyProject(shell, join(temp.path, "app"), join(build.path, tarballName));
  const mycnet = commandOf(project);
  for (const [name, text] of Object.entries(files)) {
    await Deno.writeTextFile(join(project, name), text);
  }
  await Deno.mkdir(join(project, "shared"));
  await shell.run([...mycnet, "init", "--id", "a"], project);
  await configure(project, { files: { root: "shared", write: true }, replication: {} });
  await using _node = await shell.node(mycnet, ["app.ts"], project);
  const { token } = JSON.parse(await shell.run([...mycnet, "invite", "--json"], project));

  async function check({ line, folder = "app", refusal, until }) {
    const cwd = join(temp.path, folder);
    await Deno.mkdir(cwd, { recursive: true });
    const words = [...mycnet, ...line.replace("TOKEN", token).split(" ")];
    if (until !== undefined) {
      await using child = shell.start(words, cwd);
      await child.json(line, (it) => until.test(JSON.stringify(it)) || undefined);
      child.signal("SIGTERM");
      await child.ended();
    } else if (refusal !== undefined) {
      const { code, out, err } = await shell.result(words, cwd);
      assert.equal(code, 1);
      assert.match(out + err, refusal);
    } else await shell.run(words, cwd);
  }
  for (const run of Object.values(runs).flat()) {
    const step = typeof run === "string" ? { line: run } : run;
    await test.step(step.line, () => check(step));
  }
});

Deno.test("each library that the package loads on demand has the exports that it takes", async () => {
  await using build = await sharedBuild();
  const folder = join(build.path, "clone/dist/npm");
  const read = (name: string) => Deno.readTextFileSync(join(folder, name));
  const scripts = [...Deno.readDirSync(folder)].filter((it) => it.name.endsWith(".js"));
  const imports = scripts.flatMap((
    { name },
  ) => [...read(name).matchAll(/^.*import\("(\.\/[^"]+\.js)"\).*$/gm)]);
  // Such a chunk of a CommonJS library has no named exports, although the sources see them.
  const ofCommonJs = imports.filter(([, chunk]) => /^export default require_/m.test(read(chunk)));
  assert.ok(ofCommonJs.length > 0);
  for (const [line] of ofCommonJs) assert.match(line, /\{ default: /);
});
