// `mycnet store` against real nodes, on both engines.
import assert from "node:assert/strict";
import { z } from "zod";
import { ChangeFilter } from "../../../cli/commands/coordination/store_watch.ts";
import { cli, input } from "../../../cli/fakes.ts";
import { exitCodes } from "../../../cli/mod.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import type { WatchItem } from "../../../plugins/data/stores/routes/messages.ts";
import { waitFor } from "../../harness/wait.ts";
import { engineTest, printed, token } from "./coordinated.ts";

const keys = [
  "a/b",
  "..",
  ".",
  "../cron/job:x",
  "ü 😀",
  "%2F",
  "a+b&c=d#e?",
  "__proto__",
  "-x",
  "a\nb",
];

engineTest("programs and the command line read each other's values", async (lab) => {
  const { nodes, mycnet } = lab;
  for (const name of ["a/../b", "../cron"]) {
    const store = nodes[1].store(name, z.string());
    for (const key of keys) {
      assert.equal(
        (await mycnet("store", "set", "--primary", "--string", "--", name, key, key)).code,
        0,
        key,
      );
      assert.equal(await store.get(key), key);
      await store.set(key, "back");
      assert.equal((await mycnet("store", "get", "--", name, key)).out, '"back"\n');
      assert.match((await mycnet("store", "delete", "--", name, key)).out, /^Deleted/);
      assert.equal(await store.get(key), undefined);
    }
  }
  const rich = nodes[1].store("rich", z.unknown());
  const value = {
    ...{
      small: 5n,
      large: 2 ** 60,
      at: new Date(5),
      none: null,
      map: new Map([[1, new Set([2])]]),
    },
    bytes: new Uint8Array(1_000_000).fill(7),
  };
  await rich.set("from", value);
  const io = lab.terminal();
  io.stdin = input((await mycnet("store", "get", "rich", "from")).out);
  const copied = await cli(["store", "set", "rich", "to", "-"], io);
  assert.match(copied.err, /not checked against a schema/);
  assert.deepEqual(await rich.get("to"), value);

  await mycnet("store", "set", "cron", "job:x", "1", "--primary");
  assert.deepEqual((await nodes[1].get(coordination).read("cron")).entries, []);

  const latent = nodes[0].store("rich", z.int(), { tier: "latent" });
  await mycnet("store", "set", "rich", "n", "4", "--latent");
  assert.equal(await latent.get("n"), 4);
  assert.equal((await mycnet("store", "get", "rich", "n", "--latent")).out, "4\n");
  assert.match((await mycnet("store", "get", "rich", "n", "--primary")).err, /does not exist/);
});

engineTest("a write is refused for its schema, revision, form or token", async (lab) => {
  const { nodes, mycnet, viewer, terminal } = lab;
  nodes[0].store("limits", z.object({ limit: z.int() }));
  const set = (...args: string[]) => mycnet("store", "set", "limits", ...args);
  assert.match((await set("api", '{"limit":"x"}')).err, /schema of store "limits": limit/);
  const { revision, validated } = JSON.parse((await set("api", '{"limit":1}', "--json")).out);
  assert.equal(validated, true);
  assert.match((await set("api", '{"limit":2}', "--expect", "0", "--json")).err, /conflict/);
  assert.equal((await set("api", "2", "--expect", `${revision}`, "--force")).code, exitCodes.ok);
  assert.match((await set("api", "hello")).err, /value: not valid JSON.*--string/s);
  assert.match((await set("api", "1", "--expect", "")).err, /expect: must be a revision/);
  assert.match((await set("", "1")).err, /key: must be 1 to 256/);
  assert.match((await set("api")).err, /expected <store> <key> <value>/);
  assert.match((await set("api", "1", "--all")).err, /--all: applies only to store list/);
  assert.match((await set("big", "x".repeat(1 << 20), "--string", "--force")).err, /1048576/);

  const asViewer = (line: string) => cli(["store", ...line.split(" ")], terminal(viewer));
  assert.match((await asViewer("list")).out, /^limits /m);
  for (const line of ["list s", "get s k", "set s k 1", "delete s k", "watch s"]) {
    assert.equal((await asViewer(line)).code, exitCodes.refused, line);
  }
  const headers = { authorization: `Bearer ${token}` };
  const { paths } = await (await fetch(`${nodes[0].adminAddress}/openapi.json`, { headers }))
    .json();
  assert.deepEqual(paths["/api/v1/stores/primary/records"].get.security, [{ token: ["operate"] }]);
  assert.deepEqual(paths["/api/v1/coordination/jobs/run"].post.security, [{ token: ["operate"] }]);
});

engineTest("a listing is paged, and survives an unreadable value", async ({ nodes, mycnet }) => {
  await nodes[1].store("s", z.int()).write({ c: 3, a: 1, b: 2, other: 4 });
  const bad = { table: "store/s", key: "bad", value: Uint8Array.of(0xc1) };
  await nodes[1].get(coordination).commit({ then: [bad] });
  const list = async (...args: string[]) =>
    (await mycnet("store", "list", "s", "--json", ...args)).out.trim().split("\n")
      .map((line) => JSON.parse(line).records.map((it: { key: string }) => it.key).join());
  assert.deepEqual(await list("--limit", "2"), ["a,b"]);
  assert.deepEqual(await list("--limit", "2", "--all", "--values"), ["a,b", "bad,c", "other"]);
  assert.deepEqual(await list("--prefix", "b", "--after", "b"), ["bad"]);
  assert.match((await mycnet("store", "list", "s", "--limit", "1")).err, /--after "a"/);
  assert.match((await mycnet("store", "get", "s", "bad")).err, /cannot be shown/);
  assert.match((await mycnet("store", "list")).out, /^s +5$/m);
});

engineTest("a watch prints values and changes until Ctrl-C or revocation", async (lab) => {
  const store = lab.nodes[1].store("s", z.int());
  await store.write({ a: 1, b: 1 });
  const io = lab.terminal();
  const watching = cli(["store", "watch", "s", "a"], io);
  await printed(io.stdout, /set "a" 1\n/);
  await store.write({ a: 2, b: 2 });
  await store.delete("a");
  await printed(io.stdout, /delete/);
  io.signal("SIGINT");
  const { code, out } = await watching;
  assert.equal(code, exitCodes.ok);
  assert.equal(out.replaceAll(/^\d+ /gm, ""), 'set "a" 1\nset "a" 2\ndelete "a"\n');

  const deploy = lab.terminal((await Deno.readTextFile(lab.deployPath)).trim());
  const revoked = cli(["store", "watch", "s", "--json"], deploy);
  await printed(deploy.stdout, /"key":"b"/);
  await Deno.remove(lab.deployPath);
  assert.equal((await revoked).code, exitCodes.refused);
});

engineTest("a node that stops ends its watches instead of waiting for them", async ({ nodes }) => {
  const url = `${nodes[0].adminAddress}/api/v1/stores/primary/watch?store=s`;
  const watch = await fetch(url, { headers: { authorization: `Bearer ${token}` } });
  const [events] = await Promise.all([watch.text(), nodes[0].stop()]);
  assert.match(events, /the node is draining or stopping/);
});

engineTest("a node serves a bounded number of watches", async ({ nodes }) => {
  const url = `${nodes[0].adminAddress}/api/v1/stores/primary/watch?store=s`;
  const answers: Response[] = [];
  while (answers.length < 65) {
    answers.push(await fetch(url, { headers: { authorization: `Bearer ${token}` } }));
  }
  const refused = answers.pop()!;
  await Promise.all(answers.map((it) => it.body!.cancel()));
  assert.equal((await refused.json()).code, "overloaded");
  assert.ok(answers.every((it) => it.ok));
});

Deno.test("after a reconnect a watch prints only what changed meanwhile", () => {
  const filter = new ChangeFilter();
  const snapshot = (revisions: Record<string, number>): string[] => {
    const items: WatchItem[] = [
      { type: "snapshot", revision: 9 },
      ...Object.entries(revisions).map(([key, revision]): WatchItem => (
        { type: "set", key, revision, bytes: 1 }
      )),
      { type: "synced", revision: 9 },
    ];
    return items.flatMap((it) => [...filter.take(it)]).map((it) => `${it.type} ${it.key}`);
  };
  assert.deepEqual(snapshot({ a: 1, b: 2, c: 3 }), ["set a", "set b", "set c"]);
  assert.deepEqual(snapshot({ a: 1, b: 5 }), ["set b", "delete c"]);
});

Deno.test("a node without the routes is named as the cause", async () => {
  const missing = { code: "not_found", reason: "no_route", detail: "nothing is served there" };
  await using node = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    () => Response.json(missing, { status: 404 }),
  );
  for (const line of ["store get s k", "store watch s", "cron run report"]) {
    const target = ["--admin", `127.0.0.1:${node.addr.port}`, "--token", "t"];
    assert.match((await cli([...line.split(" "), ...target])).err, /older release/);
  }
});

engineTest("a latent key of any length can be read and deleted", async ({ nodes, mycnet }) => {
  const key = "k".repeat(300);
  const store = nodes[0].store("notes", z.string(), { tier: "latent" });
  await store.set(key, "long");
  assert.equal((await mycnet("store", "get", "--latent", "notes", key)).out, '"long"\n');
  assert.match((await mycnet("store", "delete", "--latent", "notes", key)).out, /^Deleted/);
  assert.equal(await store.get(key), undefined);
  assert.notEqual((await mycnet("store", "get", "notes", key)).code, 0);
});

engineTest("a command finds a latent store, and writes no other of its name", async (lab) => {
  const { nodes, mycnet } = lab;
  const stores = nodes.map((it) => it.store("switches", z.boolean(), { tier: "latent" }));
  assert.equal((await mycnet("store", "set", "switches", "paused", "true")).code, 0);
  assert.equal((await mycnet("store", "get", "switches", "paused", "--latent")).out, "true\n");
  assert.ok((await Promise.all(stores.map((it) => it.get("paused")))).includes(true));
  assert.match((await mycnet("store", "list")).out, /Latent stores: switches/);
  assert.equal(await nodes[0].store("switches", z.boolean()).get("paused"), undefined);
});

engineTest("the first write goes to the tier that another node has opened", async (lab) => {
  const { nodes, mycnet } = lab;
  const latent = nodes[1].store("fleet", z.string(), { tier: "latent" });
  await waitFor(
    "the write",
    async () => (await mycnet("store", "set", "fleet", "origin", '"blue"')).code === 0,
  );
  await waitFor("its value", async () => await latent.get("origin") === "blue");
  assert.equal(await nodes[0].store("fleet", z.string()).get("origin"), undefined);
});

engineTest("a command asks for the tier of a store that has none, or both", async ({ mycnet }) => {
  for (const line of ["set fleet origin 1", "watch fleet"]) {
    const { code, err } = await mycnet("store", ...line.split(" "));
    assert.equal(code, exitCodes.usage);
    assert.match(err, /open on no node.*--latent.*--primary/s);
  }
  assert.match((await mycnet("store", "get", "fleet", "origin")).err, /does not exist/);
  for (const tier of ["--primary", "--latent"]) {
    assert.equal((await mycnet("store", "set", "fleet", "origin", "1", tier)).code, 0);
  }
  assert.match((await mycnet("store", "delete", "fleet", "origin")).err, /both a primary and/);
  assert.match((await mycnet("store", "list", "fleet", "--primary", "--latent")).err, /not both/);
});

engineTest("a stray primary key does not hide another node's latent store", async (lab) => {
  const { nodes, mycnet } = lab;
  await mycnet("store", "set", "fleet", "edge", '"blue"', "--primary");
  nodes[1].store("fleet", z.string(), { tier: "latent" });
  const set = () => mycnet("store", "set", "fleet", "edge", '"green"');
  await waitFor("the question", async () => /both a primary and/.test((await set()).err));
});
