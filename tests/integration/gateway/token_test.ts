// Tokens that every gateway accepts, and that git does not pick up.
import assert from "node:assert/strict";
import { cli, type CliResult, FakeIo } from "../../../cli/fakes.ts";
import { exitCodes } from "../../../cli/mod.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { tempFolder } from "../../harness/processes.ts";
import { openShop } from "./shop.ts";

/** A project folder whose deno.json has these plugins. */
async function project(plugins: object = { "public-gateway": { services: ["shop"] } }) {
  const folder = await tempFolder();
  const path = `${folder.path}/deno.json`;
  await Deno.writeTextFile(path, JSON.stringify({ mycnet: { plugins } }));
  const io = new FakeIo();
  io.cwd = folder.path;
  return Object.assign(folder, {
    run: (line: string): Promise<CliResult> => cli(["gateway-token", ...line.split(" ")], io),
    plugins: () => JSON.parse(Deno.readTextFileSync(path)).mycnet.plugins,
  });
}

/** How a fresh gateway with these settings answers each token. */
async function statuses(config: object, ...tokens: string[]): Promise<number[]> {
  await using shop = await openShop(config);
  return await Promise.all(tokens.map(async (token) => {
    const headers = { authorization: `Bearer ${token}` };
    const response = await fetch(`${shop.url}/who`, { method: "POST", headers });
    await response.body?.cancel();
    return response.status;
  }));
}

clusterTest("a created token opens every gateway until it is rotated or revoked", async () => {
  await using it = await project();
  const gateway = () => it.plugins()["public-gateway"];
  const first = (await it.run("create till --service shop")).out.trim();
  assert.deepEqual(Array.from(Deno.readDirSync(it.path), ({ name }) => name), ["deno.json"]);
  assert.ok(!JSON.stringify(gateway()).includes(first));
  const { tokenHash } = gateway().tokens.till;
  assert.deepEqual(await statuses(gateway(), first, tokenHash.slice(7)), [200, 401]);

  const second = JSON.parse((await it.run("rotate till --keep-previous --json")).out).token;
  assert.deepEqual(await statuses(gateway(), first, second), [200, 200]);
  assert.match((await it.run("list")).out, /till +tokenHash, with previous +shop/);
  await it.run("revoke till --previous");
  assert.deepEqual(await statuses(gateway(), first, second), [401, 200]);
  const third = (await it.run("rotate till")).out.trim();
  assert.deepEqual(await statuses(gateway(), second, third), [401, 200]);
  assert.deepEqual(gateway().tokens.till.services, ["shop"]);
  await it.run("revoke till");
  assert.deepEqual(await statuses(gateway(), third), [401]);
});

clusterTest("gateway-token finds the gateway, and explains mistakes", async () => {
  await using two = await project({ "public-gateway": true, "inner": { use: "public-gateway" } });
  assert.match((await two.run("create till")).err, /--gateway: name one of public-gateway, inner/);
  for (const id of ["inner", "public-gateway"]) {
    assert.equal((await two.run(`create till --gateway ${id}`)).code, exitCodes.ok);
  }
  assert.match(two.plugins().inner.config.tokens.till.tokenHash, /^sha256:/);
  assert.match((await two.run("create till --gateway inner")).err, /already has.*rotate till/s);
  assert.match((await two.run("revoke til --gateway inner")).err, /did you mean "till"/);
  assert.match((await two.run("create x --service a/*")).err, /--service "a\/\*"/);
  assert.match((await two.run("create x --previous")).err, /applies only to gateway-token revoke/);
  await using none = await project({});
  assert.match((await none.run("create till")).err, /has no "public-gateway"/);
  assert.match((await none.run("create till --print-only")).err, /"tokenHash": "sha256:/);
  await assert.rejects(openShop({ tokens: { till: { tokenHash: "abc" } } }), /tokenHash/);
});

clusterTest("a token file that a gateway generates is listed in .gitignore", async () => {
  await using folder = await tempFolder();
  const list = `${folder.path}/.gitignore`;
  await Deno.writeTextFile(list, "dist");
  const tokenPath = `${folder.path}/till [1].token`;
  for (let starts = 0; starts < 2; starts++) {
    await (await openShop({ tokens: { till: { tokenPath } } }))[Symbol.asyncDispose]();
    await Deno.remove(tokenPath);
  }
  assert.equal(await Deno.readTextFile(list), "dist\n/till\\ \\[1].token\n");
});
