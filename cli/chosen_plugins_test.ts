/** The commands, on nodes that run only some of the plugins. */
import assert from "node:assert/strict";
import { catalog } from "../plugins/catalog/mod.ts";
import { cli, type CliResult, FakeIo, inFolder } from "./fakes.ts";
import { cliRuntime } from "./main.ts";
import { dialToJoin } from "./start.ts";

const runtime = cliRuntime({ catalog }, { entry: "file:///mod.ts", isCustom: false }, dialToJoin);

async function runWith(folder: string, mycnet: unknown, ...args: string[]): Promise<CliResult> {
  await Deno.writeTextFile(`${folder}/deno.json`, JSON.stringify({ mycnet }));
  return await cli(args, Object.assign(new FakeIo(), { cwd: folder }), runtime);
}

Deno.test("a configuration without admin is named as the reason why no node answers", () =>
  inFolder(async (folder) => {
    const off = { defaults: false };
    for (const args of [["status"], ["status", "--node", "a"]]) {
      const { err } = await runWith(folder, off, ...args);
      assert.match(err, /does not run the plugin "admin".*Add "admin": \{\}/s);
    }
    const disabled = await runWith(folder, { plugins: { admin: false } }, "status");
    assert.match(disabled.err, /Remove "admin": false/);
    const brought = await runWith(folder, { ...off, plugins: { prometheus: {} } }, "status");
    assert.match(brought.err, /no node is running/);
  }));

Deno.test("mycnet plugins refuses a false that switches nothing off", () =>
  inFolder(async (folder) => {
    const remedies = { defaults: /beside "plugins"/, locks: /Did you mean "mycnet\.locks"/ };
    for (const [id, remedy] of Object.entries(remedies)) {
      const { code, err } = await runWith(folder, { plugins: { [id]: false } }, "plugins");
      assert.notEqual(code, 0);
      assert.match(err, remedy);
    }
  }));

Deno.test("a node without views is named, and does not hold up the others", async () => {
  const changed: string[] = [];
  const nodes = ["a", "w", "x"].map((id) => ({ id, state: "alive", lacksViews: id === "w" }));
  await using server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, (request) => {
    const [, id] = /nodes\/(\w+)\/actions/.exec(request.url) ?? [];
    if (id === "w") return Response.json({ code: "unhandled" }, { status: 501 });
    if (id !== undefined) changed.push(id);
    return Response.json({ seenFrom: "a", nodes, lines: [], events: [] });
  });
  const admin = ["--admin", `127.0.0.1:${server.addr.port}`, "--token", "t"];
  const named = /"w" does not run the plugin "views".*Add "views": \{\}/s;
  for (const command of ["logs", "events"]) {
    assert.match((await cli([command, ...admin])).err, named);
    assert.equal((await cli([command, "--target", "x", ...admin])).err, "");
  }
  const { code, err } = await cli(["config", "set", "node.rack", "r", "--all", ...admin]);
  assert.equal(code, 1);
  assert.match(err, named);
  assert.deepEqual(changed, ["x", "a"]);
});
